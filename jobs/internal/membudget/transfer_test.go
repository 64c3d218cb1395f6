package membudget

import (
	"io"
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// burstyLink takes four blocks at once, and then nothing until its client has read them.
type burstyLink struct {
	perBlock time.Duration
	blocks   int
}

func (l *burstyLink) Write(b []byte) (int, error) {
	if l.blocks > 0 && l.blocks%4 == 0 {
		time.Sleep(4 * l.perBlock)
	}
	l.blocks++
	return len(b), nil
}

func TestOnlyAReaderBelowTheMinimumSpeedIsInterrupted(t *testing.T) {
	for perBlock, want := range map[time.Duration]error{time.Second / 3: nil, time.Second: nil, 1200 * time.Millisecond: ErrStalled} {
		synctest.Test(t, func(t *testing.T) {
			p := New(mib, time.Second)
			s := p.NewShare()
			s.Set(mib)
			defer s.Release()
			grow(t.Context(), p.NewShare(), mib)
			_, err := s.Writer(&burstyLink{perBlock: perBlock}, nil, func() {}).Write(make([]byte, mib))
			require.Equal(t, want, err, perBlock)
		})
	}
}

func TestFastReaderThatFreezesIsInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := New(mib, time.Second), time.Now()
		s := p.NewShare()
		s.Set(mib)
		defer s.Release()
		grow(t.Context(), p.NewShare(), mib)
		r, w := io.Pipe()
		go func() { _, _ = io.CopyN(io.Discard, r, 3*mib) }()
		_, err := s.Writer(w, nil, func() { r.Close() }).Write(make([]byte, 4*mib))
		require.ErrorIs(t, err, ErrStalled)
		require.Equal(t, maxCredit*time.Second, time.Since(began).Truncate(time.Second))
	})
}

func TestAcknowledgedCountsDeliveredBytes(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux reports the count")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	c, err := l.Accept()
	require.NoError(t, err)
	defer c.Close()
	before := acknowledged(c)
	_, err = c.Write(make([]byte, 1000))
	require.NoError(t, err)
	require.Eventually(t, func() bool { return acknowledged(c) == before+1000 }, time.Minute, time.Millisecond)
}

// fillingReader returns only when the buffer is full, as the reader of one large HTTP chunk does.
type fillingReader struct{ perBlock time.Duration }

func (r fillingReader) Read(b []byte) (int, error) {
	time.Sleep(r.perBlock * time.Duration(len(b)) / Block)
	return len(b), nil
}

func TestSteadyUploadInOneChunkIsNotInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(mib, time.Second)
		s := p.NewShare()
		s.Set(mib)
		defer s.Release()
		grow(t.Context(), p.NewShare(), mib)
		_, err := s.Read(fillingReader{time.Second / 2}, make([]byte, mib), mib, func() {})
		require.NoError(t, err)
	})
}
