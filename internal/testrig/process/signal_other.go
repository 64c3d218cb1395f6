//go:build !unix

package process

import "os"

var stopSignal, contSignal os.Signal
