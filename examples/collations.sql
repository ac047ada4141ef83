-- Prints the statements that rebuild the indexes affected by a collation change, for example after
-- an operating system upgrade. Run it on the primary, in each database:
--
--   psql -d orders -f collations.sql                         # list
--   psql -d orders -At -f collations.sql | psql -d orders    # rebuild
--
-- Before version 15, PostgreSQL does not track the version of a database's default collation, so
-- all indexes that use it are listed.
\set QUIET on
\pset format unaligned
\pset tuples_only on
-- The owner of the database could otherwise make the superuser call its functions.
SET search_path = pg_catalog, pg_temp;
SELECT :SERVER_VERSION_NUM >= 150000 AS tracked \gset
\if :tracked
SELECT coalesce(datcollversion <> pg_database_collation_actual_version(oid), false) AS resorted FROM pg_database WHERE datname = current_database() \gset
\else
SELECT datcollate NOT IN ('C', 'POSIX') AS resorted FROM pg_database WHERE datname = current_database() \gset
\endif
SELECT format('REINDEX INDEX CONCURRENTLY %s;', indexrelid::regclass) FROM pg_index
WHERE EXISTS (SELECT FROM unnest(indcollation) AS used JOIN pg_collation c ON c.oid = used
  WHERE c.collname = 'default' AND :'resorted' OR c.collversion <> pg_collation_actual_version(c.oid))
AND indrelid::regclass::text NOT LIKE 'pg_toast.%' ORDER BY pg_relation_size(indexrelid);
\if :tracked
\if :resorted
SELECT format('ALTER DATABASE %I REFRESH COLLATION VERSION;', current_database());
\endif
\endif
SELECT format('ALTER COLLATION %s REFRESH VERSION;', oid::regcollation) FROM pg_collation c
WHERE collversion <> pg_collation_actual_version(oid) AND EXISTS (SELECT FROM pg_index WHERE c.oid = ANY (indcollation));
