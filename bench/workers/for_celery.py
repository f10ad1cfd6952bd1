"""The jobs as tasks of Celery. As in Tripod, a task counts once it has ended. Unlike there, no result is stored."""

import os

import jobs
from celery import Celery

app = Celery(broker=os.environ.get("REDIS_URL"))
app.conf.update(task_acks_late=True, task_ignore_result=True)
work = app.task(name="work")(jobs.work)
