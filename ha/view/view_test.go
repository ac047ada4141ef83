package view_test

import (
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEveryWarningIsDocumented(t *testing.T) {
	t.Parallel()
	documentation, err := exec.Command("go", "doc", "-all").Output()
	require.NoError(t, err)
	source, err := os.ReadFile("../../internal/warn/warn.go")
	require.NoError(t, err)
	codes := regexp.MustCompile(`Code = "(\w+)"`).FindAllSubmatch(source, -1)
	require.NotEmpty(t, codes)
	for _, code := range codes {
		require.True(t, regexp.MustCompile(" "+string(code[1])+"[,.]").Match(documentation), "list %s", code[1])
	}
}
