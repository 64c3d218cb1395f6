// Package playable extracts the programs that pkg.go.dev offers for examples. The house rules
// type-check all of them, and the tests of this package run some against a real server.
package playable

import (
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"strings"
)

// Example is an example function in its playable form.
type Example struct {
	Name      string // of the function, such as ExampleClient_Watch
	Code      string // the function's body, or the whole file if that is the example
	Program   string // source of package main; empty if go/doc cannot make a program of the example
	HasOutput bool   // it has an output comment, so go test runs it
}

// Examples returns the examples of a test file.
func Examples(file string) ([]Example, error) {
	set := token.NewFileSet()
	parsed, err := parser.ParseFile(set, file, nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	var examples []Example
	for _, e := range doc.Examples(parsed) {
		var code, program strings.Builder
		if err := format.Node(&code, set, e.Code); err != nil {
			return nil, err
		}
		if e.Play != nil {
			if err := format.Node(&program, set, e.Play); err != nil {
				return nil, err
			}
		}
		examples = append(examples, Example{
			Name:      "Example" + e.Name,
			Code:      code.String(),
			Program:   program.String(),
			HasOutput: e.Output != "" || e.EmptyOutput,
		})
	}
	return examples, nil
}
