"""An API to poll, at /STYLE/NAME. Its items are the lines of the file NAME.items."""

import hashlib
import time
from pathlib import Path

from common import Request, Response, record, serve

PAGE = 150
seen: set[str] = set()


def page(items: list[str], rest: str = "", **headers: str) -> Response:
    return Response(200, f'{{"time":{time.time()},"orders":[{",".join(items)}]{rest}}}', headers)


def answer(request: Request) -> Response:
    style, name = request.segments
    has_secrets = "Authorization" in request.headers or "X-Tenant" in request.headers
    record(f"{name} {style}", f"{time.time()} {has_secrets} {request.headers['If-None-Match']}")
    if style != "foreign" and not request.is_authorized:
        return Response(401, "Unauthorized")
    path = Path(f"{name}.items")
    # The last line may be incomplete.
    lines = path.read_bytes().split(b"\n")[:-1] if path.exists() else []
    items = [line.decode() for line in lines]
    after = int(request.query.get("after", 0))
    if style == "cursor":
        found = items[after : after + PAGE]
        return page(found, f',"next":{after + len(found)}')
    if style == "local":
        other = request.headers["Host"].replace("127.0.0.1", "localhost")
        return page(items[:1], Link=f'<http://{other}/foreign/{name}>; rel="next"')
    if style == "grows":
        # The validator does not cover the link.
        if request.headers["If-None-Match"] == f'"{after}"':
            return Response(304, "")
        link = {"Link": f'<?after={after + 1}>; rel="next"'} if items[after + 1 :] else {}
        return page(items[after : after + 1], "", ETag=f'"{after}"', **link)
    if style == "foreign":
        return page(items[1:])
    if style == "loop":
        return page(items[after : after + 1], f',"next":"?after={1 + after % 2}"')
    if style == "signed":
        # The link of the first response has expired.
        signature = "new" if name in seen else "old"
        seen.add(name)
        if not after:
            return page(items[:1], f',"next":"?after=1&signature={signature}"')
        return page(items[1:]) if request.query["signature"] == "new" else Response(403, "expired")
    if name not in seen:
        seen.add(name)
        return Response(429, "slow down", {"Retry-After": "2"})
    tag = f'"{hashlib.sha256(b"".join(lines)).hexdigest()}"'
    if request.headers["If-None-Match"] == tag:
        return Response(304, "")
    return page(items, ETag=tag)


serve(answer)
