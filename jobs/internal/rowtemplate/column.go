package rowtemplate

import (
	"bytes"

	tokens "github.com/go-json-experiment/json/jsontext"
)

// ColumnAt returns the typed column whose value includes the token at that offset of payload, or "".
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
