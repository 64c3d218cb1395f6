package records

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// withValues expands the short form of a table, whose rows are separated by spaces.
var withValues = strings.NewReplacer(" ", "\n", "~", " ",
	"UUID1", "3f2b8c1e-77aa-4c0d-9b1e-0a0000000001", "UUID2", "e52b8c1e-77aa-4c0d-9b1e-0a0000000002",
	"HEX1", "507f1f77bcf86cd799439011", "HEX2", "65a1f0c2e4b0a1b2c3d4e5f6",
	"TIME1", "2030-01-31T09:00:00Z", "TIME2", "2030-01-31T10:00:00Z").Replace

func TestHeaderThatResemblesIDsIsRead(t *testing.T) {
	for _, table := range []string{
		"name,field_UUID1 ann,red bob,blue", "a,field_UUID1 b,c", "field_UUID1 red", "name,HEX1_score ann,1 bob,2",
		"name,field_UUID1 ann, bob,", "name,field_UUID1 ann,UUID2", "who,field_UUID1 ann,TIME1", "n,field_UUID1 1,",
		"name,field_UUID1 ann,red bob,see~UUID2 cy,blue", "a,field_UUID1 b,c a,field_UUID1 a,field_UUID1",
		"region,TIME1 north,1 south,2", "TIME1,TIME2 1,2", ",TIME1,TIME2 north,1.5, south,2,", "who,UUID1,UUID2 ann,1,0",
		"host,2001:db8::ff web,up", "role,arn:aws:s3:::bucket admin,read",
		"cus_identification cus_NffrFeUfNV2Hib", "cus_classification cus_NffrFeUfNV2Hib", "cus_CustomerReference cus_NffrFeUfNV2Hib",
		"Summary,field_UUID1 ann,", "Kunde,cf_UUID1 ann,UUID2", "task,Custom~field~(UUID1) ann,",
		"id,email,question_UUID1 1,a@example.com,https://example.com/UUID2/cv.pdf", "id,email,cf_UUID1 1,a@example.com,uploads/UUID2.jpg",
		"name,field_UUID1 ann,uploads/UUID2.jpg", "Kunde,Feld_UUID1 ann,uploads/UUID2.jpg", "name,Upload~(UUID1) ann,UUID2.jpg",
		"id,field_UUID1 1,option_UUID2", "email,UUID1_file a@example.com,UUID2.pdf",
		"id,sha256 1,sha512", "sku1,sku2 sku10,sku22",
	} {
		for _, resumed := range []bool{false, true} {
			notice := func(text string) { require.NotContains(t, text, "looks like data", table) }
			r, err := NewTable(strings.NewReader(withValues(table)), TableOptions{Limit: 1000, Resumed: resumed, KeepDetection: resumed, Notice: notice})
			require.NoError(t, err, table)
			first, err := r.Next()
			require.NoError(t, err, table)
			require.EqualValues(t, 2, first.Number, table)
		}
	}
}

func TestCommentAboveAHeaderWithAnIDIsSkipped(t *testing.T) {
	r, err := NewTable(strings.NewReader(withValues("#~export,today name,HEX1_score ann,1")), TableOptions{Limit: 1000, Notice: func(string) {}})
	require.NoError(t, err)
	first, err := r.Next()
	require.NoError(t, err)
	require.Equal(t, withValues(`{"name":"ann","HEX1_score":"1"}`), string(first.Data))
}

func TestHeaderWithoutRowsIsAnEmptyTable(t *testing.T) {
	for _, table := range []string{"name,field_UUID1", "id,HEX1_score", "oauth2state", "cus_identification", "ipv4AddressOfTheHost"} {
		r, err := NewTable(strings.NewReader(withValues(table)), TableOptions{Limit: 1000, Notice: func(string) {}})
		require.NoError(t, err, table)
		_, err = r.Next()
		require.Equal(t, io.EOF, err, table)
	}
}

func TestFirstRowWithAnIDIsRefused(t *testing.T) {
	for _, table := range []string{
		"UUID1 UUID1", "ann,UUID1 bob,UUID1", "ann,UUID1 bob,HEX1",
		"email,UUID1.jpg sms,UUID2.png", "admin,UUID1 bob@example.com,UUID2", "ann+UUID1@example.com bob@example.com",
		"ann,TIME1 bob,TIME2", "admin,cus_NffrFeUfNV2Hib bob@example.com,cus_Qx81kLmPzA0wYt", "kqjz7xwpmfb a8c3k2m9x0q",
		"UUID1,(null) UUID2,a@example.com", "UUID1,invalid~email UUID2,a@example.com", "[deleted],HEX1 7,HEX2", "TIME1,api_key TIME2,UUID1",
		"user:UUID1,invalid~email user:UUID2,a@example.com", "ann,field_UUID1 bob,field_UUID2",
	} {
		_, err := NewTable(strings.NewReader(withValues(table)), TableOptions{Limit: 1000, Notice: func(string) {}})
		require.ErrorContains(t, err, "looks like data", table)
	}
}

func TestFirstRowWithAnIDUnlikeItsColumnIsShown(t *testing.T) {
	for _, table := range []string{
		"UUID1", "created,UUID1", "ann,user:UUID1", "TIME1", "cus_NffrFeUfNV2Hib,ann", "0ujtsYcgvSTl8PAuAdqWYSMnLOv",
		"ann,UUID1 bob, cy,", "email,UUID1 sms,NULL", "ann,user:UUID1 bob,", "UUID1 17 18", "UUID1,ann legacy-7,bob",
		"ann,UUID1 bob,cus_NffrFeUfNV2Hib", "ann,UUID1 bob,7 cy,8 di,UUID2", "urn:uuid:UUID1 UUID2", "user_HEX1 order_HEX2",
		"ann,TIME1 bob,2030-02-01", `ann,\N bob,red`, "ann,2001:db8::ff bob,10.0.0.1", "ann,UUID1,red bob,,7 cy,,blue",
		"ann,UUID1 bob,(null)", "ann,TIME1 bob,NaT", "[NULL],UUID1 7,", "ann,customer_UUID1 bob,",
	} {
		var said string
		_, err := NewTable(strings.NewReader(withValues(table)), TableOptions{Limit: 1000, Notice: func(text string) { said += text }})
		require.NoError(t, err, table)
		require.Contains(t, said, "the header is line 1", table)
	}
}
