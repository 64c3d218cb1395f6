package rowtemplate

import (
	"bytes"
	tokens "encoding/json/jsontext"
)

// ColumnAt returns the name of the typed column that produced the JSON token at offset in payload,
// or "" if there is none.
func (t *Template) ColumnAt(payload []byte, offset int) string {
	d := tokens.NewDecoder(bytes.NewReader(payload), tokens.AllowDuplicateNames(true), tokens.AllowInvalidUTF8(true))
	for d.InputOffset() <= int64(offset) {
		if _, err := d.ReadToken(); err != nil {
			return ""
		}
	}
	for _, s := range t.slots {
		if s.convert != nil && s.place.Contains(d.StackPointer()) {
			return s.column
		}
	}
	return ""
}
