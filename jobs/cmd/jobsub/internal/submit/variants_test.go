package submit_test

import (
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
