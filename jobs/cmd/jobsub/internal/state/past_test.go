package state

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMismatchExplainsHowToContinue(t *testing.T) {
	past := Past{Origin: Origin{Settings: map[string]string{}, Targets: []Place{{Name: "jobd://a:1,b:1"}}}}
	err := past.Matches("st", Origin{Settings: map[string]string{"raw": "true"}, Targets: past.Origin.Targets})
	require.ErrorContains(t, err, "use the original options")
	require.NotContains(t, err.Error(), "delete")
	require.NotContains(t, err.Error(), "node list")
	require.ErrorContains(t, past.Matches("st", Origin{Targets: []Place{{Name: "jobd://a:1,c:1"}}}), "original jobd node list")
}

func TestAnOlderStateMatchesASettingThatIsNotUTF8(t *testing.T) {
	queue := func(name string) Origin { return Origin{Settings: map[string]string{"queue": name}} }
	older := Past{Origin: queue("gr\ufffd\ufffde")}
	require.NoError(t, older.Matches("state", queue("gr\xfc\xdfe")))
	require.Error(t, older.Matches("state", queue("gr\xfce")))
}
