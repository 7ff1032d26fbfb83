"""The Python client of bulk.py: bulk_client.py upload|download URL FILE"""

import asyncio
import json
import sys
import time
from pathlib import Path

from srpnode import create_secret, join


async def main(action: str, url: str, file: str) -> None:
    reference = Path(f"{file}.json")
    async with await join(url, "bench", create_secret()) as room:
        before_s = time.process_time()
        if action == "upload":
            reference.write_text(json.dumps(await room.upload(file)))
        else:
            await room.download(json.loads(reference.read_text()), to=f"{file}.copy")
        print(time.process_time() - before_s)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
