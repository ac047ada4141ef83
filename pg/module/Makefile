# Builds the module for one PostgreSQL installation: make PG_CONFIG=/usr/lib/postgresql/18/bin/pg_config install
VPATH = ../../internal/postgres/module
MODULES = pghad_hold
PGFILEDESC = "pghad_hold - keep canceled commits waiting until they are replicated"

PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)
