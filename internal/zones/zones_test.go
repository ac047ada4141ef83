package zones_test

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/zones"
)

// layout has one node for each letter, which is its zone. A capital letter is a witness, and a
// question mark is a node without a zone.
func layout(letters string) (l zones.Layout) {
	for i, letter := range strings.Split(letters, "") {
		zone := strings.Trim(strings.ToLower(letter), "?")
		l = append(l, zones.Node{Name: "n" + strconv.Itoa(i), Zone: zone, Witness: letter != strings.ToLower(letter)})
	}
	return l
}

func TestLayout(t *testing.T) {
	t.Parallel()
	const none = math.MaxInt
	for letters, want := range map[string]struct {
		limit   int    // of zone a
		problem string // a part of the text, or ""
	}{
		"abC":    {1, ""},
		"aabC":   {1, ""},
		"aabbC":  {2, ""},
		"aaabbC": {2, ""},
		"aaabb":  {2, "zone a,"},
		"aabb":   {2, "zone a or b,"},
		"abb":    {2, "zone b,"},
		"aab":    {none, "zone a,"},
		"aaBC":   {none, "zone a, which has every database server"},
		"aab?":   {none, "n3"},
		"???":    {none, ""},
	} {
		l := layout(letters)
		require.Equal(t, want.limit, l.Limit("a"), letters)
		require.Equal(t, want.problem == "", l.Problem() == "", letters)
		require.Contains(t, l.Problem(), want.problem, letters)
	}
}
