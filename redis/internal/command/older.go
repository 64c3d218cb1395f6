package command

import "strconv"

// olderForm is the fallback for a command that typed methods use but older servers lack.
type olderForm struct {
	name   string
	millis int // index of the argument to convert from milliseconds to seconds; 0: none
}

var olderForms = map[string]olderForm{
	"PEXPIRE": {"EXPIRE", 2}, "PEXPIREAT": {"EXPIREAT", 2}, "PEXPIRETIME": {name: "EXPIRETIME"},
	"HPEXPIRE": {"HEXPIRE", 2}, "HPEXPIREAT": {"HEXPIREAT", 2}, "HPEXPIRETIME": {name: "HEXPIRETIME"},
	"GEORADIUS_RO": {name: "GEORADIUS"}, "GEORADIUSBYMEMBER_RO": {name: "GEORADIUSBYMEMBER"},
}

// Older rewrites a typed method's call of command e for a server that lacks e. e.HasOlder must be
// set. Milliseconds are rounded up to seconds.
func (e *Entry) Older(a *Args) (Args, *Entry) {
	form := olderForms[e.Word]
	values := map[int]string{0: form.name}
	if form.millis > 0 {
		ms, _ := strconv.ParseInt(string(a.At(form.millis)), 10, 64) // always valid: a typed method encoded it
		values[form.millis] = strconv.FormatInt((ms-1)/1000+1, 10)
	}
	return a.Replace(values), Entries[form.name]
}
