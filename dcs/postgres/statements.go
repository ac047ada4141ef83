package postgres

import (
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// The statements follow three rules, which clients of all versions rely on:
//
//   - A transaction that changes keys or deletes sessions first updates the single row of the head
//     table. That row lock serializes the writes of all clients.
//   - A fenced transaction holds a FOR KEY SHARE lock on its key, which prevents deletion.
//   - A transaction that holds the head row never waits for a fenced transaction.

const (
	beginSQL  = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE"
	commitSQL = "COMMIT"

	// settingsSQL overrides the application's settings for one write transaction:
	//
	//   - The commit waits until it is durable, and a canceled wait is reported to the client.
	//   - A wait for a row lock fails with a definite error before the caller's deadline.
	//   - Plans are cached and use indexes, even if they were created while the tables were small.
	//     Disabling sequential scans inflates the estimated cost, which would trigger JIT.
	settingsSQL = `SELECT set_config('statement_timeout', '0', true), set_config('client_min_messages', 'warning', true),
 CASE WHEN current_setting('synchronous_commit') IN ('off', 'local', 'remote_write')
  THEN set_config('synchronous_commit', 'on', true) END,
 set_config('lock_timeout', '1s', true),
 set_config('plan_cache_mode', 'force_generic_plan', true),
 set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)`

	// A revision is at least the server's time in microseconds. A plain counter would hand out the
	// same fencing tokens again after a failover or restore has lost its latest increments.
	nextRevisionSQL = `UPDATE {head}
 SET revision = greatest(revision + 1, (date_part('epoch', clock_timestamp()) * 1e6)::bigint)
 WHERE format = {format}`
	expiryDueSQL   = `EXISTS (SELECT FROM {sessions} WHERE ends <= clock_timestamp() OR ends > clock_timestamp() + ttl)`
	knownFormatSQL = `(SELECT format FROM {head}) = {format}`

	// failedGuardsSQL returns an array with the positions of the failing guards. Its parameters come
	// from guardColumns. LIMIT forces one index lookup per guard.
	failedGuardsSQL = `ARRAY(SELECT g.n
 FROM (SELECT generate_series(1, cardinality($1::text[])) AS n, unnest($1::text[]) AS key,
  unnest($2::bigint[]) AS revision, unnest($3::bigint[]) AS created, unnest($4::text[]) AS session) AS g
 LEFT JOIN LATERAL (SELECT revision, created, session FROM {keys} WHERE key = g.key LIMIT 1) AS k ON true
 WHERE CASE WHEN g.revision = 0 AND g.created = 0 THEN k.revision IS NOT NULL
  ELSE k.revision IS NULL OR g.revision NOT IN (0, k.revision) OR g.created NOT IN (0, k.created)
   OR g.session <> '' AND k.revision = greatest(g.revision, g.created) AND k.session IS DISTINCT FROM g.session END)`

	// writeSQL commits a batch. $5 lists its requests, $6 maps each guard to its request, and $7 to $10
	// come from opColumns. The steps are:
	//
	//   - checked finds the requests with a failing guard or a lost session.
	//   - locked updates the head row, unless all requests have failed. It returns no row if another
	//     client has written since the statement's snapshot, in which case nothing is applied.
	//   - fenced finds the requests that would delete a fenced key or move it to another session.
	//   - applied holds the operations of the remaining requests.
	writeSQL = `WITH op AS (
 SELECT unnest($7::int[]) AS request, unnest($8::text[]) AS key,
  unnest($9::bytea[]) AS value, unnest($10::text[]) AS session
), checked AS (
 SELECT guards, lost, lost || ARRAY(SELECT ($6::int[])[unnest(guards)]) AS failed,
  (SELECT revision FROM {head}) AS revision
 FROM (SELECT ` + failedGuardsSQL + ` AS guards,
  ARRAY(SELECT request FROM op
   WHERE session <> '' AND (SELECT renewals >= 0 FROM {sessions} WHERE id = op.session) IS NOT TRUE) AS lost
  OFFSET 0) AS found
), locked AS (
 ` + nextRevisionSQL + ` AND revision = (SELECT revision FROM checked WHERE NOT $5::int[] <@ failed) RETURNING revision
), fenced AS (
 SELECT revision, ARRAY(SELECT request FROM op WHERE CASE
  WHEN request <> ALL(failed) AND (SELECT op.value IS NULL OR session <> op.session FROM {keys} WHERE key = op.key)
  THEN (SELECT true FROM {keys} WHERE key = op.key FOR UPDATE SKIP LOCKED) IS NULL END) AS requests, failed
 FROM locked, (SELECT failed FROM checked) AS c
), applied AS (
 SELECT op.*, revision FROM fenced, op WHERE request <> ALL(failed) AND request <> ALL(requests)
){deletes}{puts}
SELECT (SELECT format FROM {head}), coalesce(fenced.revision, 0), guards, lost, fenced.requests,
 ` + expiryDueSQL + `,
 CASE WHEN fenced.revision > 0 AND NOT $5::int[] <@ (fenced.failed || fenced.requests)
  THEN pg_notify('{channel}', '') END
 FROM checked LEFT JOIN fenced ON true`

	// These parts of writeSQL are omitted when a batch does not need them, which saves their setup.
	deletesSQL = `, deleted AS (
 DELETE FROM {keys} WHERE key = ANY(ARRAY(SELECT key FROM applied WHERE value IS NULL))
)`
	putsSQL = `, written AS (
 INSERT INTO {keys} (key, value, revision, created, session)
 SELECT key, value, revision, revision, nullif(session, '') FROM applied WHERE value IS NOT NULL
 ON CONFLICT (key) DO UPDATE SET value = excluded.value, revision = excluded.revision, session = excluded.session
)`

	// acquireSQL and releaseSQL are cheaper forms of writeSQL for a single acquisition or release.
	// They return a row only if they have applied it, and leave all other cases to writeSQL.
	//
	// acquireSQL creates the keys $1 with the values $2 in session $3, if none of the keys exists.
	acquireSQL = `WITH locked AS (
 ` + nextRevisionSQL + ` AND revision = (SELECT revision FROM {head})
 AND NOT EXISTS (SELECT FROM {keys} WHERE key = ANY($1::text[]))
 AND EXISTS (SELECT FROM {sessions} WHERE id = $3::text AND renewals >= 0)
 RETURNING revision
), written AS (
 INSERT INTO {keys} (key, value, revision, created, session)
 SELECT unnest($1::text[]), unnest($2::bytea[]), revision, revision, $3::text FROM locked
)
SELECT revision, ` + expiryDueSQL + `, pg_notify('{channel}', '') FROM locked`

	// releaseSQL deletes the keys $1 if all of them exist, no fenced transaction uses any of them,
	// and key $2 has the revision $3, the token $4 and the session $5. The reference to the CTE
	// "locked" makes the statement lock the head row first.
	releaseSQL = `WITH locked AS (
 ` + nextRevisionSQL + ` AND revision = (SELECT revision FROM {head})
 AND (SELECT k.revision = $3::bigint AND created = $4::bigint AND session = $5::text FROM {keys} k WHERE key = $2::text)
 RETURNING revision
), unfenced AS (
 SELECT revision FROM locked WHERE cardinality($1::text[]) =
  cardinality(ARRAY(SELECT true FROM {keys} WHERE key = ANY($1::text[]) AND locked.revision > 0 FOR UPDATE SKIP LOCKED))
), deleted AS (
 DELETE FROM {keys} WHERE key = ANY($1::text[]) AND EXISTS (SELECT FROM unfenced)
)
SELECT revision, false, pg_notify('{channel}', '') FROM unfenced`

	// readSQL returns the keys in each range with the range's position. The first row reports
	// whether the server is a standby, even if no key matches.
	readSQL = `SELECT pg_is_in_recovery(), 0::bigint, '', NULL::bytea, 0::bigint, 0::bigint, ''
UNION ALL
SELECT false, r.n, k.key, k.value, k.revision, k.created, coalesce(k.session, '')
 FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS r(first, last, n),
 LATERAL (SELECT * FROM {keys} WHERE key BETWEEN r.first AND r.last OFFSET 0) AS k
 WHERE starts_with(k.key, r.first)`

	// renewSQL returns the new renewal counter, or zero if the session is lost. It also reports
	// whether the session has a key that is older than an acknowledged write to that key ($2, $3).
	renewSQL = `WITH renewed AS (
 UPDATE {sessions} SET renewals = renewals + 1, ends = clock_timestamp() + ttl, spared = false
 WHERE id = $1 AND renewals >= 0 RETURNING renewals
)
SELECT coalesce((SELECT renewals FROM renewed), 0),
 EXISTS (SELECT FROM unnest($2::text[], $3::bigint[]) AS w(key, revision)
 WHERE (SELECT session = $1 AND revision < w.revision FROM {keys} WHERE key = w.key))`

	// markExpiredSQL expires the sessions that this client observed without a renewal for their
	// whole TTL ($1, $2), and those whose grace period has ended. The row remains until all of the
	// session's keys are deleted, because older clients find expired keys only through it.
	markExpiredSQL = `UPDATE {sessions} SET renewals = -1, spared = true, ends = '1970-01-01 UTC'
 WHERE ` + knownFormatSQL + ` AND id IN (SELECT id FROM {sessions} WHERE renewals >= 0
  AND (spared AND ends <= clock_timestamp() OR (id, renewals) IN (SELECT * FROM unnest($1::text[], $2::bigint[])))
  FOR UPDATE SKIP LOCKED)`

	// extendOnceSQL grants one more TTL to an overdue session, because the server may have been
	// unreachable or its clock may have been set forward. The second condition handles a clock that
	// was set back.
	extendOnceSQL = `UPDATE {sessions} SET spared = true, ends = clock_timestamp() + ttl
 WHERE ` + knownFormatSQL + ` AND (NOT spared AND ends <= clock_timestamp() OR ends > clock_timestamp() + ttl)`

	// doomedSessionsSQL selects session $1, or all expired sessions if $1 is empty.
	doomedSessionsSQL = `SELECT id FROM {sessions} WHERE ` + knownFormatSQL + ` AND CASE WHEN $1::text = '' THEN renewals < 0 ELSE id = $1::text END`

	deleteSessionKeysSQL = `WITH deleted AS (
 DELETE FROM {keys} WHERE key = ANY(ARRAY(
  SELECT key FROM {keys} WHERE session = ANY(ARRAY(` + doomedSessionsSQL + `)) FOR UPDATE SKIP LOCKED)) RETURNING key
)
SELECT pg_notify('{channel}', '') FROM deleted LIMIT 1`

	// deleteSessionsSQL deletes the sessions that have no keys left, and reports whether any remain.
	deleteSessionsSQL = `WITH doomed AS (` + doomedSessionsSQL + `
), deleted AS (
 DELETE FROM {sessions}
 WHERE id IN (SELECT id FROM doomed d WHERE (SELECT true FROM {keys} WHERE session = d.id LIMIT 1) IS NULL) RETURNING id
)
SELECT (SELECT format FROM {head}), (SELECT count(*) FROM doomed) > (SELECT count(*) FROM deleted)`

	// fenceSQL locks the key if it has the given token and session. It limits the transaction's idle
	// time to the session's TTL, because TCP can take hours to detect a dead client. The advisory
	// lock only labels the transaction for stalledHoldersSQL, because pg_locks omits row locks.
	fenceSQL = `SELECT set_config('idle_in_transaction_session_timeout',
  least(nullif(ms.configured, 0), ms.ttl)::text, true),
 pg_try_advisory_xact_lock_shared(hashtextextended(s.id, 0))
 FROM {keys} k JOIN {sessions} s ON s.id = k.session,
 LATERAL (SELECT
  (extract(epoch FROM current_setting('idle_in_transaction_session_timeout')::interval) * 1000)::bigint AS configured,
  (extract(epoch FROM s.ttl) * 1000)::bigint AS ttl) AS ms
 WHERE k.key = $1 AND k.created = $2 AND $3::text IN ('', k.session) AND s.renewals >= 0 FOR KEY SHARE OF k`

	grantedLocksSQL = `SELECT pid FROM pg_locks WHERE granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`

	stalledHoldersSQL = grantedLocksSQL + ` AND locktype = 'advisory' AND objsubid = 1
 AND ((classid::bigint << 32) | objid::bigint) IN (SELECT hashtextextended(id, 0) FROM {sessions} WHERE renewals < 0)`

	stalledWritersSQL = grantedLocksSQL + ` AND relation = '{head}'::regclass AND mode = 'RowExclusiveLock'
 AND pid IN (SELECT pid FROM pg_stat_activity
  WHERE state = 'active' AND wait_event_type = 'Client' AND query_start < now() - interval '5 s')`

	// missingGrantsSQL returns the GRANT statements for the privileges that the role lacks.
	missingGrantsSQL = `SELECT coalesce(string_agg(format('GRANT %s ON %s TO %I;', privileges, name::regclass, current_user),
  ' ' ORDER BY name), '')
 FROM (SELECT name, string_agg(privilege, ', ') AS privileges
  FROM unnest(ARRAY['{keys}', '{sessions}', '{head}']) AS name,
   unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) AS privilege
  WHERE NOT has_table_privilege(name, privilege) AND (name <> '{head}' OR privilege IN ('SELECT', 'UPDATE'))
  GROUP BY name) AS missing`
)

// statements holds the SQL of a store, with its table names filled in.
type statements struct {
	schema, tablesExist, missingGrants string
	privileges                         string // describes the required privileges in error messages

	read, check                       string
	lockHead                          string
	write, writePuts, writeDeletes    string
	acquire, release                  string
	newSession, renew                 string
	sessions, sessionKeys             string
	markExpired, extendOnce           string
	deleteSessionKeys, deleteSessions string
	fence                             string
	stalledHolders, stalledWriters    string
}

// statementsFor returns the statements for a prefix that matches tablesPattern.
func statementsFor(prefix string) statements {
	table := func(suffix string) string { return pgx.Identifier(strings.Split(prefix+suffix, ".")).Sanitize() }
	unqualified := prefix[strings.Index(prefix, ".")+1:]
	fill := strings.NewReplacer(
		"{keys}", table("_keys"), "{sessions}", table("_sessions"), "{head}", table("_head"),
		"{index}", pgx.Identifier{unqualified + "_keys_session"}.Sanitize(),
		"{channel}", prefix, "{format}", strconv.Itoa(tableFormat),
	).Replace
	write := func(deletes, puts string) string {
		return fill(strings.NewReplacer("{deletes}", deletes, "{puts}", puts).Replace(writeSQL))
	}
	return statements{
		schema:        fill(schemaSQL),
		tablesExist:   fill("SELECT to_regclass('{head}') IS NOT NULL"),
		missingGrants: fill(missingGrantsSQL),
		privileges:    fill("SELECT, INSERT, UPDATE and DELETE on {keys} and {sessions}, SELECT and UPDATE on {head}, and USAGE on their schema"),

		read:  fill(readSQL),
		check: fill("SELECT pg_is_in_recovery(), " + failedGuardsSQL),

		lockHead:     fill(nextRevisionSQL),
		write:        write(deletesSQL, putsSQL),
		writePuts:    write("", putsSQL),
		writeDeletes: write(deletesSQL, ""),
		acquire:      fill(acquireSQL),
		release:      fill(releaseSQL),

		newSession:  fill("INSERT INTO {sessions} (id, ttl, renewals, ends, spared) VALUES ($1, $2, 0, clock_timestamp() + $2::interval, false)"),
		renew:       fill(renewSQL),
		sessionKeys: fill("SELECT key, revision FROM {keys} WHERE session = $1"),
		sessions: fill(`SELECT id, renewals, date_part('epoch', ttl),
 date_part('epoch', ends - clock_timestamp()), date_part('epoch', clock_timestamp())
 FROM {sessions}`),

		markExpired:       fill(markExpiredSQL),
		extendOnce:        fill(extendOnceSQL),
		deleteSessionKeys: fill(deleteSessionKeysSQL),
		deleteSessions:    fill(deleteSessionsSQL),

		fence:          fill(fenceSQL),
		stalledHolders: fill(stalledHoldersSQL),
		stalledWriters: fill(stalledWritersSQL),
	}
}
