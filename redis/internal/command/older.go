package command

import "strconv"

// olderForm is a command that does the work of a newer one that typed methods prefer.
type olderForm struct {
	name   string
	millis int // index of the argument that it takes in seconds; 0: none
}

var olderForms = map[string]olderForm{
	"PEXPIRE": {"EXPIRE", 2}, "PEXPIREAT": {"EXPIREAT", 2}, "PEXPIRETIME": {name: "EXPIRETIME"},
	"HPEXPIRE": {"HEXPIRE", 2}, "HPEXPIREAT": {"HEXPIREAT", 2}, "HPEXPIRETIME": {name: "HEXPIRETIME"},
	"GEORADIUS_RO": {name: "GEORADIUS"}, "GEORADIUSBYMEMBER_RO": {name: "GEORADIUSBYMEMBER"},
}

// Older returns the equivalent of a typed call for a server that lacks its command e, which must have
// HasOlder set. Milliseconds are rounded up to seconds.
func (e *Entry) Older(a *Args) (Args, *Entry) {
	form := olderForms[e.Word]
	values := map[int]string{0: form.name}
	if form.millis > 0 {
		ms, _ := strconv.ParseInt(string(a.At(form.millis)), 10, 64) // a typed method wrote it
		values[form.millis] = strconv.FormatInt((ms-1)/1000+1, 10)
	}
	return a.Replace(values), Entries[form.name]
}
