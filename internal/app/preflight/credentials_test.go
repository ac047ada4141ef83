package preflight

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

func TestPasswordFileWarnings(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "password")
	of := func(text string, mode os.FileMode) (warnings []string) {
		require.NoError(t, os.RemoveAll(file))
		require.NoError(t, os.WriteFile(file, []byte(text), mode))
		require.NoError(t, os.Chmod(file, mode)) // Override the umask.
		secret, err := config.ReadSecretFile(file)
		require.NoError(t, err)
		require.NotContains(t, secret.Reveal(), "\ufeff")
		for _, warning := range passwordFileWarnings(&config.Config{API: config.API{PasswordFile: file, Password: secret}}) {
			require.NotContains(t, warning.Sentence, "hunter2")
			warnings = append(warnings, warning.Sentence)
		}
		return warnings
	}
	require.Empty(t, of("hunter2\n", 0o640))
	require.Empty(t, of("\ufeffhunter2\r\n", 0o600))
	require.Equal(t, []string{file + " is world-readable; remove that permission with chmod o-r"}, of("hunter2", 0o644))
	require.Equal(t, []string{"the password in " + file + " begins or ends with a space, which counts as part of the password; remove the space if it is unintended"}, of("hunter2 \n", 0o600))
}
