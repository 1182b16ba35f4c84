"""moto's server, which here answers one request at a time.

moto checks a condition and then writes, with no lock between its threads. Now and then two racing writes both win, and
the agent's probe rightly refuses such a store. AWS applies conditional writes in turn.
"""

import io
import threading
from collections.abc import Callable, Iterable
from typing import Any

from moto import server
from werkzeug.wsgi import get_input_stream

TURN = threading.Lock()


class InTurn(server.DomainDispatcherApplication):
    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        # Read first, so that a client that stalls holds up nobody else.
        environ["wsgi.input"] = io.BytesIO(get_input_stream(environ).read())
        with TURN:
            return super().__call__(environ, start_response)


server.DomainDispatcherApplication = InTurn
server.main()
