package records

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTableFindsHeaderOrExplainsAmbiguity(t *testing.T) {
	for _, c := range []struct{ text, idColumn, want string }{
		{"ID,name\n7,a\n", "id", `7{"ID":"7","name":"a"}`},
		{"Order ID,name\n7,a\n", "order_id", `7{"Order ID":"7","name":"a"}`},
		{"ID,id\n7,8\n", "id", `8{"ID":"7","id":"8"}`},
		{"ID,Id\n7,8\n", "id", `the column "id" may be "ID" or "Id"`},
		{"a,,b\n7,8,9\n", "_", `no column "_"`},
		{"# exported\n# today\nsku\nab\n", "sku", `ab{"sku":"ab"}`},
		{"```csv\nsku\nab\n```\n", "sku", `ab{"sku":"ab"}`},
		{"Details,Values\nid,name\nab,c\n", "id", `line 1 has no column "id", but line 2 has`},
		{"n\n\n1\n2\n", "", `{"n":"1"}{"n":"2"}`},
		{"mail\na@b.c\n\nd@e.f\n", "", `{"mail":"a@b.c"}{"mail":"d@e.f"}`},
		{"SKU\nab\n\ncd\n", "sku", `ab{"SKU":"ab"}cd{"SKU":"cd"}`},
		{"Export\n\nsku\nab\n", "sku", `ab{"sku":"ab"}`},
		{"sku\nab\n\ncd\n", "", "line 3 is blank, so the lines above that may be a title and line 4 the header"},
		{"SKU\n\nsku\nab\n", "sku", "line 2 is blank"},
		{"Export\n\nmail\na@b.c\n", "", "line 2 is blank"},
		{"1\n\n2\n3\n", "", `"1" looks like data`},
		{"a,b\n1,2,3\n4,5,6\n", "", "most rows below it have more fields"},
	} {
		table, err := NewTable(strings.NewReader(c.text), TableOptions{IDColumn: c.idColumn, Limit: 100, Notice: func(string) {}})
		if !strings.Contains(c.want, "{") {
			require.ErrorContains(t, err, c.want, c.text)
			continue
		}
		require.NoError(t, err, c.text)
		var got []byte
		for r, err := table.Next(); err != io.EOF; r, err = table.Next() {
			require.NoError(t, err)
			got = append(append(got, r.ID...), r.Data...)
		}
		require.Equal(t, c.want, string(got), c.text)
	}
}
