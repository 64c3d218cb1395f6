package target

import (
	"context"
	"fmt"
)

// A read-back requests pages of about pageBytes. Pages are large because a server may scan the
// stream from its start for each page. Sizing them in bytes bounds memory whatever the size of a
// job. firstPage and maxPage are the initial and the maximum number of entries per page.
const (
	firstPage = 1_000
	maxPage   = 200_000
	pageBytes = 16 << 20
)

// readStream calls found for each stream entry after the one with that id.
func (t *server) readStream(ctx context.Context, after string, found func(id, queue, payload []byte)) error {
	p := page{last: after, found: found}
	for count := firstPage; ; count = p.nextCount() {
		p.forward(t.key, p.last, count)
		if err := t.reader.Do(ctx, &p); err != nil {
			return fmt.Errorf("after entry %s: %w", p.last, err)
		}
		if p.entries < count {
			return nil
		}
	}
}
