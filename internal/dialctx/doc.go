// Package dialctx holds the values that travel in the context of a dial.
package dialctx
