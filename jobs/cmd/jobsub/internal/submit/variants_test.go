package submit_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/state"
	"github.com/fdengine/fullduplex/jobs/cmd/jobsub/internal/submit"
)

func TestOnlyAStateWithoutAVersionFindsEitherText(t *testing.T) {
	const in = "name,note\nann,\"a\rb\"\nbob,\"c\rd\"\n"
	for version, want := range map[int]int64{0: 2, state.Version: 1} {
		o := submit.Options{Format: submit.FormatCSV, Past: &state.Past{Sent: 4, Origin: state.Origin{Version: version}}}
		var err error
		o.Variants, err = submit.FindVariants(opened(in), o, &fake{})
		require.NoError(t, err)
		d, err := submit.FindDoubts(opened(in), o, &fake{})
		require.NoError(t, err)

		d.Found([]byte("2"), []byte("default"), []byte(`{"name":"ann","note":"a\nb"}`))
		d.Found([]byte("4"), []byte("default"), []byte(`{"name":"bob","note":"c\u000dd"}`))
		landed, _ := d.Verdict()
		require.Equal(t, want, landed.Count())
	}
}

func TestTabSeparatedRowsHaveVariantsToo(t *testing.T) {
	const in = "name\tnote\nann\t\"a\rb\"\n"
	o := submit.Options{Format: submit.FormatTSV, Past: &state.Past{Sent: 3}}
	var err error
	o.Variants, err = submit.FindVariants(opened(in), o, &fake{})
	require.NoError(t, err)
	d, err := submit.FindDoubts(opened(in), o, &fake{})
	require.NoError(t, err)

	d.Found([]byte("2"), []byte("default"), []byte(`{"name":"ann","note":"a\nb"}`))
	landed, _ := d.Verdict()
	require.EqualValues(t, 1, landed.Count())
}

// jobd refuses an id that it holds with other data.
func TestAJobInDoubtIsResentWithItsEarlierText(t *testing.T) {
	const in = "name,note\nann,\"a\rb\"\n"
	f := &fake{traits: func(submit.Job) submit.Traits { return submit.Traits{Once: true, Tracked: true} }}
	o := submit.Options{Format: submit.FormatCSV, Past: &state.Past{Sent: 3}, ResendMaybe: true}
	variants, err := submit.FindVariants(opened(in), o, f)
	require.NoError(t, err)
	r, err := submit.New(o)
	require.NoError(t, err)

	r.Expect(variants)
	_, err = r.Run(t.Context(), strings.NewReader(in), f)
	require.NoError(t, err)
	require.Len(t, f.mu.calls, 1)
	require.JSONEq(t, `{"name":"ann","note":"a\nb"}`, f.mu.calls[0].payload)
}
