package daemon

import (
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/pg"
)

var (
	_ ha.PostgresController = bootstrapController{}
	_ pg.DeadlineSetter     = bootstrapController{}
	_ pg.DeadlineShortener  = bootstrapController{}
)
