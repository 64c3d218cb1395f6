package pool

// SetTCP exposes setTCP, which sets a TCP socket option, to the external tests.
var SetTCP = setTCP
