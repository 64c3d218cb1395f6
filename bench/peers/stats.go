package main

import (
	"fmt"
	"math"
	"slices"
)

// confidence is the probability that an estimate's interval covers the true value.
const confidence = 0.95

// estimate is a geometric mean with its confidence interval. The zero value means not measured.
type estimate struct{ value, low, high float64 }

// estimateOf returns the geometric mean of samples with its confidence interval. It treats their
// logarithms as independent and normal, and applies Student's t. The interval of a single sample is
// unbounded.
func estimateOf(samples []float64) estimate {
	mean := geometricMean(samples)
	if mean == 0 {
		return estimate{}
	}
	n := len(samples)
	if n == 1 {
		return estimate{mean, 0, math.Inf(1)}
	}
	var squares float64
	for _, v := range samples {
		d := math.Log(v / mean)
		squares += d * d
	}
	factor := math.Exp(studentT(n-1) * math.Sqrt(squares/float64(n*(n-1))))
	return estimate{mean, mean / factor, mean * factor}
}

// covers reports whether v is inside the interval.
func (e estimate) covers(v float64) bool { return e.low <= v && v <= e.high }

// String gives the value, followed by the interval if that is bounded.
func (e estimate) String() string {
	if e.low == 0 {
		return number3(e.value)
	}
	return fmt.Sprintf("%s (%s–%s)", number3(e.value), number3(e.low), number3(e.high))
}

// studentT returns the two-sided critical value for df degrees of freedom. With t = √df·tan(x), the
// density of x is proportional to cos(x)^(df-1), so the quantile is found by bisecting its integral.
func studentT(df int) float64 {
	low, high := 0.0, math.Pi/2
	want := confidence * cosineIntegral(df-1, high)
	for range 50 {
		if x := (low + high) / 2; cosineIntegral(df-1, x) < want {
			low = x
		} else {
			high = x
		}
	}
	return math.Sqrt(float64(df)) * math.Tan(low)
}

// cosineIntegral integrates the n-th power of the cosine from 0 to x, by the reduction formula.
func cosineIntegral(n int, x float64) float64 {
	switch n {
	case 0:
		return x
	case 1:
		return math.Sin(x)
	}
	k := float64(n)
	return (math.Pow(math.Cos(x), k-1)*math.Sin(x) + (k-1)*cosineIntegral(n-2, x)) / k
}

// geometricMean returns 0 unless there are samples and all are positive and finite.
func geometricMean(samples []float64) float64 {
	var sum float64
	for _, v := range samples {
		sum += math.Log(v)
	}
	mean := sum / float64(len(samples))
	if math.IsNaN(mean) || math.IsInf(mean, 0) {
		return 0
	}
	return math.Exp(mean)
}

// median returns 0 if there are no samples.
func median(samples []float64) float64 {
	if len(samples) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(samples))
	return (s[len(s)/2] + s[(len(s)-1)/2]) / 2
}

// number3 formats v with about three significant digits, and 0 as a dash.
func number3(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.0f", v)
}
