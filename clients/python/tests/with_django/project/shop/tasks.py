import os
import threading
from importlib import import_module

import django_tasks
from asgiref.sync import sync_to_async
from django.core.cache import caches
from django.db import connection

import tenure

interface = import_module(os.environ["INTERFACE"])
seen = []
both = threading.Barrier(2)


class Declined(Exception):
    pass


@interface.task
def echo(*args, **kwargs):
    seen.extend(args)
    return [args, kwargs]


@django_tasks.task(queue_name="mail")
def of_a_reusable_app():
    return "sent"


@interface.task(takes_context=True)
def decline(context, attempts):
    if context.attempt <= attempts:
        raise Declined(f"attempt {context.attempt}")
    return context.task_result.id


@interface.task
async def divide(a, b):
    return a / b


@tenure.task(retries=0)
def lose_connection():
    connection.cursor().execute("select 1")
    connection.connection.close()


@interface.task
async def lose_async_connection():
    await sync_to_async(lose_connection)()


@tenure.task(retries=0)
def note_connections():
    connection.ensure_connection()
    seen.append((connection.connection, caches["default"]))


@tenure.task(retries=0)
async def note_async_connections(barrier=False):
    await sync_to_async(note_connections)()
    if barrier:
        await sync_to_async(both.wait)(60)


@tenure.task
def note(value):
    seen.append(value)


@interface.task(takes_context=True)
def approve(context):
    run = tenure.current()
    run.step("note", seen.append, "asked")
    answer = run.signal("answer")
    run.sleep("rest", 3600)
    return [answer, context.attempt]


@interface.task
async def approve_async():
    return await tenure.current().signal_async("answer")


@interface.task
def count_down(left):
    run = tenure.current()
    return run.restart(left=left - 1) if left else run.restarts


@interface.task
def report(error, restarts=1):
    run = tenure.current()
    return run.restart(error) if run.restarts < restarts else error


@interface.task
def receive(event):
    return event


@interface.task(takes_context=True)
def receive_in_context(context, event):
    return event


@interface.task
def repeat(text, times):
    return text * times


class Page(list):
    pass


@interface.task
def read_page(number) -> Page:
    page = Page(["line"])
    if number:
        page.number = number
    return page


@interface.task
def leave():
    raise SystemExit(3)
