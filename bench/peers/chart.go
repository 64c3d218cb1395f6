package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// The chart's layout, in pixels.
const (
	chartWidth = 860
	rowHeight  = 22
	labelEnd   = 240
	parity     = 480 // x coordinate of a ratio of 1
	doubling   = 120 // bar length for a factor of 2
	longest    = 190
)

// bar is one row of the chart.
type bar struct {
	label, load string
	by          metric
}

// bars are the loads that users ask about, including those that this library loses.
var bars = []bar{
	{"64 callers", "64 callers", rate},
	{"64 callers that compute for 20 µs", "64 computing callers", rate},
	{"256 such callers, 2 ms link", "256 computing callers, 2 ms", rate},
	{"16 callers with pipelines of 100", "16 pipelines of 100", rate},
	{"1 caller that overlaps pipelines", "streaming, Start", rate},
	{"1 caller", "1 caller", rate},
	{"2 callers", "2 callers", rate},
	{"64 callers", "64 callers", cpu},
	{"64 callers with TLS", "64 callers, TLS", cpu},
	{"16 callers with pipelines of 100", "16 pipelines of 100", cpu},
	{"pipelines of 100 KiB values", "16 pipelines of 10, 100 KiB", cpu},
	{"bursts of Submit", "1 caller, Submit", cpu},
}

var chartTitles = map[metric]string{rate: "Commands per second", cpu: "Commands per second of client CPU"}

// chart returns an SVG bar chart on a logarithmic scale. Each bar is this library's result divided by
// that of the best other client, with its confidence interval. More is better in every row.
func (rs results) chart() string {
	var b strings.Builder
	y := rowHeight
	text := func(x float64, attributes, s string) {
		fmt.Fprintf(&b, `<text x="%.0f" y="%d" %s>%s</text>`+"\n", x, y, attributes, s)
	}
	text(12, "", "Fullduplex divided by the best peer; grey is a tie")
	text(parity-8, `text-anchor="end"`, "← worse")
	text(parity+8, "", "better →")
	text(chartWidth-12, `text-anchor="end" fill="#555"`, "best peer")
	for i, row := range bars {
		if i == 0 || row.by != bars[i-1].by {
			y += rowHeight * 3 / 2
			text(12, `font-weight="bold"`, chartTitles[row.by])
		}
		y += rowHeight
		text(labelEnd, `text-anchor="end"`, row.label)
		fmt.Fprintf(&b, `<path d="M%d %dv%d" stroke="#555"/>`+"\n", parity, y-16, rowHeight)
		l := clientLoads[slices.Index(loadNames(clientLoads), row.load)]
		ratio := rs.compare(l, peers, row.by)
		if ratio.value == 0 {
			continue
		}
		if row.by == cpu {
			ratio = estimate{value: 1 / ratio.value, low: 1 / ratio.high, high: 1 / ratio.low}
		}
		end := position(ratio.value)
		low, high := position(ratio.low), position(ratio.high)
		label, colour := high+6, "#2b7bba"
		if end < parity {
			label, colour = low-32, "#d9631e"
		}
		if ratio.covers(1) {
			colour = "#aaa"
		}
		fmt.Fprintf(&b, `<rect x="%.1f" y="%d" width="%.1f" height="15" fill="%s"/>`+"\n", min(end, parity), y-12, math.Abs(end-parity), colour)
		fmt.Fprintf(&b, `<path d="M%.1f %dv7m0 -3.5H%.1fm0 -3.5v7" stroke="#222" fill="none"/>`+"\n", low, y-8, high)
		text(label, "", number3(ratio.value))
		text(chartWidth-12, `text-anchor="end" fill="#555"`, rs.best(l, peers, row.by))
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n"+
		`<rect width="100%%" height="100%%" fill="white"/>`+"\n%s</svg>\n", chartWidth, y+rowHeight, &b)
}

// position is the x coordinate of a ratio.
func position(ratio float64) float64 {
	return parity + max(-longest, min(math.Log2(ratio)*doubling, longest))
}
