"""Starts a broker, two scheduling workers, a web page and customers, until Ctrl-C. Arguments go to `sybline dev`."""

import itertools
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
from django.core.wsgi import get_wsgi_application


def start(stack: ExitStack, *command: str, **options: Any) -> subprocess.Popen[bytes]:
    """Run a module in its own session, so that Ctrl-C stops the workers before the broker."""
    here = Path(__file__).parent
    process = subprocess.Popen([sys.executable, "-m", *command], cwd=here, start_new_session=True, **options)
    stack.enter_context(process)
    stack.callback(process.kill)  # These run in reverse order.
    stack.callback(process.wait, 60)  # After Ctrl-C, leaving a `Popen` waits only a quarter of a second.
    stack.callback(process.terminate)
    return process


def serve_pages() -> str:
    """Serve the shop's pages in a thread, and return their URL."""
    server = ThreadedWSGIServer(("127.0.0.1", 0), WSGIRequestHandler)
    server.set_app(get_wsgi_application())
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def place_orders() -> None:
    """Place an order each second, and a large merchant's burst each minute."""
    from shop.orders import place_order  # Django must be set up first.
    from shop.tasks import sync_stock

    for second in itertools.count():
        if second % 5 == 0:
            sync_stock.delay()
        if second % 60 == 0:
            for _ in range(300):
                place_order("megastore")
        place_order(random.choice(["bakery", "florist", "bookshop"]))
        time.sleep(1)


signal.signal(signal.SIGTERM, signal.default_int_handler)
with suppress(KeyboardInterrupt), tempfile.TemporaryDirectory() as data, ExitStack() as running:
    flags = ("--members=1", "--output=json", f"--data-dir={data}/broker", *sys.argv[1:])
    if not (line := start(running, "sybline", "dev", *flags, stdout=subprocess.PIPE).stdout.readline()):
        sys.exit("The broker did not start.")
    broker = json.loads(line)
    os.environ.update(AMQP_URL=broker["amqp"], SHOP_DATABASE=f"{data}/shop.db", DJANGO_SETTINGS_MODULE="shop.settings")
    login = urlsplit(broker["amqp"])
    os.environ["SYBLINE_URL"] = f"sybline://{login.username}:{login.password}@{broker['members'][0]['grpc']}"
    os.environ["SHOP_ROLE"] = "web"
    django.setup()
    call_command("migrate", run_syncdb=True, verbosity=0)
    for name in ("one", "two"):
        flags = ("--beat", "-c", "2", "-n", f"{name}@%h", "-f", f"{data}/{name}.log", "-s", f"{data}/{name}.schedule")
        start(running, "celery", "-q", "-A", "shop", "worker", *flags, env=os.environ | {"SHOP_ROLE": "worker"})
    running.callback(settings.INCIDENT.unlink, missing_ok=True)  # A stopping worker would wait for the hung task.
    print(f"Open {broker['console']} as {login.username}, with the password {unquote(login.password)}", flush=True)
    print(f"Look at the page Jobs. The workers' logs are in {data}. Ctrl-C removes everything.")
    print(f"To make one task slow, one fail and one hang, run: touch {settings.INCIDENT}", flush=True)
    print(f"Then list and retry one merchant's failed tasks at {serve_pages()}/merchants/bakery/failed/", flush=True)
    place_orders()
