package target

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/fdengine/fullduplex/jobs"
	jobd "github.com/fdengine/fullduplex/jobs/server"
)

// embedded is the target for a jobd node that runs in this process. It connects over loopback, like
// any other client.
type embedded struct {
	*controller
	node *jobd.Server
	dir  string
}

func openEmbedded(ctx context.Context, s spec, o Options) (_ *embedded, err error) {
	e := new(embedded)
	defer func() {
		if err != nil {
			err = fmt.Errorf("embedded server: %w", errors.Join(err, e.end()))
		}
	}()
	if e.dir, err = os.MkdirTemp("", "jobsub"); err != nil {
		return nil, err
	}
	e.node, err = jobd.Start(jobd.Options{
		Dir: e.dir, Addr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler), WrapListener: o.WrapListener,
	})
	if err != nil {
		return nil, err
	}
	s.nodes = jobs.Options{Addrs: []string{e.node.Addr()}}
	e.controller, err = s.controller(o).open(ctx)
	return e, err
}

// end stops the server and deletes its data directory.
func (e *embedded) end() (err error) {
	if e.node != nil {
		err = e.node.Close()
	}
	return errors.Join(err, os.RemoveAll(e.dir))
}

// Close implements Target.
func (e *embedded) Close() error { return errors.Join(e.controller.Close(), e.end()) }
