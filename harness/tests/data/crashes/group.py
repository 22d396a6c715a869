"""Crashes in a task group, which needs Python 3.11."""

import asyncio
import sys


async def apply(way, value):
    raise [KeyError, ValueError, IndexError][way](value)


async def main():
    async with asyncio.TaskGroup() as group:
        group.create_task(apply(*map(int, sys.argv[1:])))


asyncio.run(main())
