//go:build !unix

package manage

import "os"

func pipeHasEnded(*os.File) bool { return false }

func socketHasData(*os.File) bool { return false }
