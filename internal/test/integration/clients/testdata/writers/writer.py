"""Inserts rows with one of the manual's recipes; see scripts/drivers."""

import asyncio
import itertools
import os
import runpy
import sys
from importlib import import_module
from typing import Any

driver, name, url = sys.argv[1:]
INSERT = "INSERT INTO items (writer, n) VALUES (%s, %s)"


def defaults() -> dict[str, Any]:
    """Returns what the recipe would define, but with the default settings."""
    if driver == "asyncpg":
        return {"create_pool": lambda: import_module("asyncpg").create_pool(url)}
    if driver == "django":
        return {"DATABASES": {"default": import_module("dj_database_url").parse(url)}}
    if driver == "sqlalchemy":
        return {"engine": import_module("sqlalchemy").create_engine(url)}
    return {"pool": import_module("psycopg_pool").ConnectionPool(url, open=True)}


async def main() -> None:
    recipe = defaults() if name.endswith("proxy") else runpy.run_path(f"recipe_{driver}.py", {"url": url})
    if driver == "asyncpg":
        pool = await recipe["create_pool"]()
    elif driver == "django":
        from django import conf, db, setup
        from django.db import transaction

        conf.settings.configure(DATABASES=recipe["DATABASES"])
        setup()
        os.environ["DJANGO_ALLOW_ASYNC_UNSAFE"] = "true"  # There is only one task.
    for n in itertools.count(1):
        try:
            if driver == "asyncpg":
                async with pool.acquire() as conn, conn.transaction():
                    await conn.execute(INSERT % ("$1", "$2"), name, n)
            elif driver == "django":
                db.close_old_connections()  # as at the start of a request
                with transaction.atomic(), db.connection.cursor() as cursor:
                    cursor.execute(INSERT, (name, n))
            elif driver == "sqlalchemy":
                with recipe["engine"].begin() as conn:
                    conn.exec_driver_sql(INSERT, (name, n))
            else:
                with recipe["pool"].connection() as conn:
                    conn.execute(INSERT, (name, n))
            print(n, flush=True)
        except Exception as error:
            print(repr(error), flush=True)
        await asyncio.sleep(0.1)


asyncio.run(main())
