// Command cframes asks which goroutine it is on while its stack has frames of C. It prints the answers
// for a thread of C, and for a goroutine of goroutine.Go that calls through C.
package main

/*
void saveContext(void *);
void listFrames(void *);
void askHere(void);
void askOnNewThread(void);
*/
import "C"

import (
	"fmt"
	"runtime"

	"github.com/fdengine/fullduplex/internal/goroutine"
)

//export ask
func ask() { fmt.Println(goroutine.OwnID() != 0, goroutine.Within(goroutine.Own)) }

func main() {
	runtime.SetCgoTraceback(0, C.listFrames, C.saveContext, nil)
	C.askOnNewThread()

	done := make(chan struct{})
	goroutine.Go(func() {
		C.askHere()
		close(done)
	})
	<-done
}
