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
	parity     = 480 // the position of ratio 1
	doubling   = 150 // the length of a factor of 2
	longest    = 190
)

// chart is an SVG of the ratio to the best peer in each cell, on a logarithmic scale.
func (r *run) chart() string {
	var b strings.Builder
	y := 0
	text := func(x float64, attributes, s string) {
		fmt.Fprintf(&b, `<text x="%.0f" y="%d" %s>%s</text>`+"\n", x, y, attributes, s)
	}
	for _, t := range tables {
		y += rowHeight * 3 / 2
		text(12, `font-weight="bold"`, t.title+": Fullduplex / best peer")
		text(parity-8, `text-anchor="end"`, "← worse")
		text(parity+8, "", "better →")
		fmt.Fprintf(&b, `<path d="M%d %dv%d" stroke="#555"/>`+"\n", parity, y+6, rowHeight*len(t.cells))
		for _, c := range t.cells {
			y += rowHeight
			text(labelEnd, `text-anchor="end"`, c)
			ratio, best := r.results.judge(bar{by: t.by, who: ours, others: peers}, c)
			if ratio == 0 {
				continue
			}
			length := min(math.Abs(math.Log2(ratio))*doubling, longest)
			from, label, colour := float64(parity), parity+length+6, "#2b7bba"
			if !t.by.meets(ratio, 1) {
				from, label, colour = parity-length, parity-length-32, "#d9631e"
			}
			fmt.Fprintf(&b, `<rect x="%.1f" y="%d" width="%.1f" height="15" fill="%s"/>`+"\n", from, y-12, length, colour)
			text(label, "", number3(ratio))
			text(chartWidth-12, `text-anchor="end" fill="#555"`, best)
		}
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`+"\n"+
		`<rect width="100%%" height="100%%" fill="white"/>`+"\n%s</svg>\n", chartWidth, y+rowHeight, &b)
}
