package redis

import (
	"cmp"
	"strings"
)

// GeoUnit is a unit of distance. The zero value means Kilometers.
type GeoUnit string

// The units of distance.
const (
	Meters     GeoUnit = "m"
	Kilometers GeoUnit = "km"
	Feet       GeoUnit = "ft"
	Miles      GeoUnit = "mi"
)

func (c *typedCall) geoUnit(u GeoUnit) *typedCall { return c.str(string(cmp.Or(u, Kilometers))) }

// GeoPos is a position in degrees.
type GeoPos struct{ Longitude, Latitude float64 }

func (d *decoder) position() GeoPos {
	defer d.skip(d.tuple(2))
	return GeoPos{d.float(), d.float()}
}

func (d *decoder) optPositions() []Optional[GeoPos] { return decodeOptionals(d, (*decoder).position) }

// GeoLocation is a named position. Only search results have Dist and GeoHash.
type GeoLocation struct {
	Name                string
	Longitude, Latitude float64
	Dist                float64 // distance from the center, in the unit of the query
	GeoHash             int64   // the member's score
}

func (c *typedCall) locations(all []GeoLocation) *typedCall {
	for _, l := range all {
		c.float(l.Longitude).float(l.Latitude).str(l.Name)
	}
	return c
}

func (d *decoder) locations() []GeoLocation {
	return decodeList(d, func(d *decoder) GeoLocation {
		extra := d.tuple(3)
		l := GeoLocation{Name: d.text(), Dist: d.float()}
		if extra > 0 { // the hash is missing if the query was resent without WITHHASH
			l.GeoHash, extra = d.int(), extra-1
		}
		at := d.position()
		l.Longitude, l.Latitude = at.Longitude, at.Latitude
		d.skip(extra)
		return l
	})
}

// dropGeoHash removes the WITHHASH option from a radius query, because miniredis does not support
// it. It reports whether the option was present.
func (c *typedCall) dropGeoHash() bool {
	a := &c.cmd.args
	at := a.Count() - 2
	if !strings.HasPrefix(c.cmd.entry.Word, "GEORADIUS") || string(a.At(at)) != "WITHHASH" {
		return false
	}
	*a = a.Replace(map[int]string{at: "WITHDIST"}) // overwrite it with a repeat of WITHDIST, which is harmless
	return true
}

// GeoAddArgs holds the options of the GeoAddArgs method. They mean the same as in [ZAddArgs].
type GeoAddArgs struct{ NX, XX, Ch bool }

func (c *typedCall) geoAddArgs(a GeoAddArgs) *typedCall {
	return c.flag("NX", a.NX).flag("XX", a.XX).flag("CH", a.Ch)
}

// GeoSearchQuery describes the area of a GeoSearch: a circle or box around a center, or a polygon.
type GeoSearchQuery struct {
	Member              string  // the member at the center of the area
	Longitude, Latitude float64 // the center if Member is empty

	Radius              float64
	RadiusUnit          GeoUnit
	BoxWidth, BoxHeight float64
	BoxUnit             GeoUnit
	Polygon             []GeoPos // needs Valkey 9.0

	Sort     Order // order by distance from the center
	Count    int64 // most results to return; 0 = all
	CountAny bool  // stop after Count matches instead of finding the nearest
}

func (c *typedCall) geoSearchQuery(q GeoSearchQuery) *typedCall {
	box, polygon := q.BoxWidth != 0 || q.BoxHeight != 0, len(q.Polygon) > 0
	switch {
	case box && polygon, q.Radius != 0 && (box || polygon):
		return c.reject("the query has more than one shape")
	case polygon:
		c.str("BYPOLYGON").count(len(q.Polygon))
		for _, at := range q.Polygon {
			c.float(at.Longitude).float(at.Latitude)
		}
	case box:
		c.geoCenter(q).str("BYBOX").float(q.BoxWidth).float(q.BoxHeight).geoUnit(q.BoxUnit)
	default:
		c.geoCenter(q).str("BYRADIUS").float(q.Radius).geoUnit(q.RadiusUnit)
	}
	return c.word(string(q.Sort)).intOption("COUNT", q.Count).flag("ANY", q.CountAny)
}

func (c *typedCall) geoCenter(q GeoSearchQuery) *typedCall {
	if q.Member != "" {
		return c.str("FROMMEMBER").str(q.Member)
	}
	return c.str("FROMLONLAT").float(q.Longitude).float(q.Latitude)
}

// GeoRadiusQuery describes the circle that GeoRadius searches.
//
// If the server lacks WITHHASH, GeoRadius outside a pipeline leaves GeoHash zero.
type GeoRadiusQuery struct {
	Radius float64
	Unit   GeoUnit
	Sort   Order // order by distance from the center
	Count  int64 // most results to return; 0 = all
}

func (c *typedCall) geoRadiusQuery(q GeoRadiusQuery) *typedCall {
	return c.float(q.Radius).geoUnit(q.Unit).intOption("COUNT", q.Count).word(string(q.Sort))
}
