package main

import (
	"fmt"
	"math"
	"strings"
)

// The chart's layout, in pixels.
const (
	chartWidth = 860
	rowHeight  = 22
	labelEnd   = 240
	parity     = 480 // x coordinate of a ratio of 1
	doubling   = 150 // bar length for a factor of 2
	longest    = 190
)

// chart returns an SVG bar chart on a logarithmic scale. For each workload, it shows the ratio of
// this library's result to that of the best other client, with its confidence interval.
func (rs results) chart() string {
	var b strings.Builder
	y := 0
	text := func(x float64, attributes, s string) {
		fmt.Fprintf(&b, `<text x="%.0f" y="%d" %s>%s</text>`+"\n", x, y, attributes, s)
	}
	for _, t := range clientTables {
		y += rowHeight * 3 / 2
		text(12, `font-weight="bold"`, t.title+": Fullduplex / best peer")
		text(parity-8, `text-anchor="end"`, "← worse")
		text(parity+8, "", "better →")
		fmt.Fprintf(&b, `<path d="M%d %dv%d" stroke="#555"/>`+"\n", parity, y+6, rowHeight*len(t.loads))
		for _, l := range t.loads {
			y += rowHeight
			text(labelEnd, `text-anchor="end"`, l.name)
			ratio := rs.compare(l, peers, t.by)
			if ratio.value == 0 {
				continue
			}
			end := position(ratio.value, t.by)
			low := position(ratio.low, t.by)
			high := position(ratio.high, t.by)
			label, colour := max(low, high)+6, "#2b7bba"
			if end < parity {
				label, colour = min(low, high)-32, "#d9631e"
			}
			fmt.Fprintf(&b, `<rect x="%.1f" y="%d" width="%.1f" height="15" fill="%s"/>`+"\n", min(end, parity), y-12, math.Abs(end-parity), colour)
			fmt.Fprintf(&b, `<path d="M%.1f %dv7m0 -3.5H%.1fm0 -3.5v7" stroke="#222" fill="none"/>`+"\n", low, y-8, high)
			text(label, "", number3(ratio.value))
			text(chartWidth-12, `text-anchor="end" fill="#555"`, rs.best(l, peers, t.by))
		}
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n"+
		`<rect width="100%%" height="100%%" fill="white"/>`+"\n%s</svg>\n", chartWidth, y+rowHeight, &b)
}

// position is the x coordinate of a ratio. Better ratios are to the right.
func position(ratio float64, by metric) float64 {
	offset := math.Log2(ratio) * doubling
	if by != rate {
		offset = -offset
	}
	return parity + max(-longest, min(offset, longest))
}
