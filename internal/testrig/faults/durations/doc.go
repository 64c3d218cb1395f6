// Package durations tests that each duration in the options of the root module works at its largest
// values, or is refused by name. The package has only tests.
package durations
