"""Inserts rows with one of the manual's recipes; see scripts/drivers."""

import asyncio
import itertools
import os
import runpy
import sys

driver, name, url = sys.argv[1:]
recipe = runpy.run_path(f"recipe_{driver}.py", {"url": url})
INSERT = "INSERT INTO items (writer, n) VALUES (%s, %s)"


async def main() -> None:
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
