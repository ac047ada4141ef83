package daemon

import (
	"github.com/pghad/pghad/ha"
)

var (
	_ ha.PostgresController = bootstrapController{}
	_ ha.DeadlineSetter     = bootstrapController{}
	_ ha.DeadlineShortener  = bootstrapController{}
)
