package setup

import (
	"context"
	"io/fs"
	"os"
	"regexp"
	"strings"
)

var dataVariable = regexp.MustCompile(`\bPGDATA=([^\s"]+)`)

// redHatUnits returns the enabled units in unitDir, such as postgresql-17.service, whose servers
// would take the port. Unlike Debian's, these units name their data directory in PGDATA.
func (p Place) redHatUnits(ctx context.Context, unitDir, port string) (units []string) {
	enabled, _ := fs.Glob(os.DirFS(unitDir), "postgresql*.service") // The pattern is a valid constant.
	for _, unit := range enabled {
		var environment strings.Builder
		if p.Run(ctx, false, &environment, "systemctl", "show", "--property=Environment", unit) != nil {
			continue
		}
		dataDir := dataVariable.FindStringSubmatch(environment.String())
		if dataDir != nil && configuredPort(dataDir[1]) == port {
			units = append(units, unit)
		}
	}
	return units
}
