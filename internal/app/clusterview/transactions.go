package clusterview

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
)

// TransactionsPath is the endpoint that returns Transactions.
const TransactionsPath = "/transactions"

// Transactions describes the work that a stop of a server would abort. It has no query text, which
// may contain data.
type Transactions struct {
	Started string   `json:"started"` // the start time of the server
	Long    []string `json:"long"`    // index builds first
}

const longTransactionsQuery = `SELECT format('(pid %s, user %I, database %I, running for %s)',
  pid, usename, a.datname, date_trunc('second', now() - xact_start)),
 a.datname, command, coalesce(nullif(index_relid, 0), relid), count(*) OVER ()
FROM pg_stat_activity a LEFT JOIN pg_stat_progress_create_index USING (pid)
WHERE backend_type = 'client backend' AND application_name <> 'pghad'
 AND (xact_start < now() - interval '2 s' OR command IS NOT NULL)
ORDER BY command IS NULL, xact_start LIMIT 20`

// LongTransactions queries the local server for the response of TransactionsPath.
func LongTransactions(ctx context.Context, server client.Server) (found Transactions, _ error) {
	rows, err := server.Query(ctx, "", "SELECT pg_postmaster_start_time();"+longTransactionsQuery)
	if err != nil {
		return found, err
	}
	found = Transactions{Started: rows[0][0], Long: []string{}}
	for _, row := range rows[1:] {
		session := row[0]
		database := row[1]
		command := row[2]
		relation := row[3]
		text := "a long transaction " + session
		if command != "" {
			if name, err := server.Query(ctx, database, "SELECT "+relation+"::oid::regclass"); err == nil { // Otherwise the OID has to do.
				relation = name[0][0]
			}
			text = fmt.Sprintf("%s for %s %s", command, relation, session)
		}
		if strings.HasSuffix(command, "CONCURRENTLY") {
			text += "; that leaves an invalid index, which you must drop before you try again"
		}
		found.Long = append(found.Long, text)
	}
	if listed := len(found.Long); listed > 0 && rows[1][4] != strconv.Itoa(listed) {
		found.Long = append(found.Long, "further long transactions, of "+rows[1][4]+" in all")
	}
	return found, nil
}
