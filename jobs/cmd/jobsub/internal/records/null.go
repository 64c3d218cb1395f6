package records

import (
	"bytes"
	"errors"
	"fmt"
)

// The text formats of PostgreSQL and MySQL write NULL as \N or NULL, and escape with backslashes.
// This package does not decode those formats. Only the NULL marker distinguishes them from TSV.

var errNull = errors.New(`\N or NULL probably means NULL, as in a database's text format`)

// workingExports returns advice on database exports whose values jobsub reads unchanged. JSON has no
// columns, so the advice replaces each column option with the matching field of a job object.
func (o *TableOptions) workingExports() string {
	const advice = `export from PostgreSQL with \copy (QUERY) to FILE csv header, ` +
		`or from MySQL with mysql -N --raw --default-character-set=utf8mb4 -e `
	var fields string
	if o.IDColumn != "" {
		fields += ", 'id', ..."
	}
	if o.QueueColumn != "" {
		fields += ", 'queue', ..."
	}
	if o.DueColumn != "" {
		fields += ", 'due', concat(..., 'Z')"
	}
	if fields == "" {
		return advice + `"select json_object(...) from ..." for jobsub --format json --raw, without the options for tables`
	}
	return advice + `"select json_object('payload', json_object(...)` + fields + `) from ..." for jobsub --format json, without the options for tables`
}

// CellError returns the error for a cell that cannot be converted. If the cell looks like a
// database's NULL marker, the error says so instead of wrapping cause.
func CellError(column string, cell []byte, cause error) error {
	if IsNull(bytes.TrimSpace(cell)) {
		cause = errNull
	}
	return fmt.Errorf("column %q has %.40q: %w", column, cell, cause)
}

// IsNull reports whether cell is how a database's text format writes NULL.
func IsNull(cell []byte) bool { return isEscapedNull(cell) || bytes.EqualFold(cell, []byte("NULL")) }

// isEscapedNull reports whether cell is \N, or \\N after another tool has escaped the backslash.
func isEscapedNull(cell []byte) bool { return string(cell) == `\N` || string(cell) == `\\N` }
