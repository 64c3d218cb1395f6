package beanstalk

import "strconv"

// The functions in this file append one request, including its line end, and return the extended
// slice. No argument can inject another request: numbers are typed, tube names are validated, and a
// body is length-prefixed. They allocate only to grow dst. Times are in whole seconds, and a lower
// priority value is more urgent.

// MaxOverhead bounds the bytes that AppendPut adds to a body.
const MaxOverhead = len("put 4294967295 4294967295 4294967295 \r\n\r\n") + 20

// AppendPut appends a put command, which stores a job. The server treats a ttr (time to run) of 0
// as 1.
func AppendPut(dst []byte, priority, delay, ttr uint32, body []byte) []byte {
	dst = AppendCommand(dst, "put", uint64(priority), uint64(delay), uint64(ttr), uint64(len(body)))
	return append(append(dst, body...), "\r\n"...)
}

// AppendCommand appends the command name with its numeric arguments, in the protocol's order. name
// must be a command that takes no tube name.
func AppendCommand(dst []byte, name string, numbers ...uint64) []byte {
	dst = append(dst, name...)
	for _, n := range numbers {
		dst = strconv.AppendUint(append(dst, ' '), n, 10)
	}
	return append(dst, "\r\n"...)
}

// AppendTubeCommand is like [AppendCommand] for a command that takes a tube name before its
// numbers. For an invalid tube name it returns dst unchanged and a *NameError.
func AppendTubeCommand(dst []byte, name, tube string, numbers ...uint64) ([]byte, error) {
	if err := CheckName(tube); err != nil {
		return dst, err
	}
	dst = append(append(append(dst, name...), ' '), tube...)
	return AppendCommand(dst, "", numbers...), nil
}
