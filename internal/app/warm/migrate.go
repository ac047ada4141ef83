package warm

import (
	"context"
	"slices"
	"strings"
)

const (
	// formerSchemaQuery finds the schema that earlier versions created for pg_buffercache.
	formerSchemaQuery = "SELECT FROM pg_namespace WHERE nspname = 'pghad_warm'"
	// formerObjectsQuery returns the commands that remove what earlier versions may have created.
	formerObjectsQuery = `SELECT 'DROP EXTENSION ' || extname FROM pg_extension
WHERE (extname, extnamespace::regnamespace::text) IN (('pg_prewarm', 'pg_catalog'), ('pg_buffercache', 'pghad_warm'));
SELECT 'DROP SCHEMA pghad_warm' FROM pg_namespace WHERE nspname = 'pghad_warm'`
)

// reportFormerObjects warns about the extensions that earlier versions may have created in a database.
func (w *Warmer) reportFormerObjects(ctx context.Context, database string) error {
	rows, err := w.Server.Query(ctx, database, formerObjectsQuery)
	if err != nil {
		return err
	}
	if len(rows) > 0 {
		// Nothing records who created an extension, and the user may rely on it by now.
		w.Logger.WarnContext(ctx, "an earlier version of pghad may have created an extension that only a superuser can restore from a dump; "+
			"unless you use it, run the command in that database", "database", database, "command", strings.Join(slices.Concat(rows...), "; "))
	}
	return nil
}
