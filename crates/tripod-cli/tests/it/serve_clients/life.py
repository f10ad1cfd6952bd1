"""Lives the life of tasks with the client that openapi-python-client has written to `client`."""

import datetime, importlib, json, os
from typing import Any

from client import AuthenticatedClient, models as m

client = AuthenticatedClient(os.environ["URL"], os.environ["TOKEN"], raise_on_unexpected_status=True)
with open("openapi.json") as file:
    operations = [each["operationId"] for path in json.load(file)["paths"].values() for each in path.values()]
routes = {name: importlib.import_module("client.api.default." + name.replace("-", "_")) for name in operations}


def call(route: str, *path: Any, **rest: Any) -> Any:
    answer = routes[route].sync_detailed(*path, client=client, **rest)
    assert answer.status_code < 300, (route, answer.content)
    return answer.parsed


def lease() -> dict[str, int]:
    [held] = call("post_leases", body=m.LeaseRequest(queues=["mail"], worker="python")).leases
    assert (held.priority, held.payload) == (m.Priority.HIGH, {"to": "ä"}), held
    return {"task": held.task, "token": held.token}


def state(answers: m.TaskAnswers) -> m.TaskState:
    [answer] = answers.answers
    return answer.state


settings = m.QueueSettings(key_concurrency=1, rate=m.Rate(tasks=100, period_ms=1000))
assert call("put_queues_name", "mail", body=settings).settings.key_concurrency == 1
letter = m.NewTask(queue="mail", payload={"to": "ä"}, priority=m.Priority.HIGH, durability=m.Durability.FSYNC)
[first] = call("post_tasks", body=letter, idempotency_key="letter").tasks
[second] = call("post_tasks", body=m.NewTasks(tasks=[m.NewTask(queue="mail", after=[first.id])])).tasks
assert call("get_tasks_id_why", first.id).reasons[0].type_ == m.ReasonKind.IN_LINE

claim = lease()
beat = m.Heartbeats(claims=[m.Heartbeat(**claim, progress={"rows": 5})])
assert state(call("post_leases_heartbeat", body=beat)) == m.TaskState.RUNNING
assert call("get_tasks_id", first.id).lease.progress == {"rows": 5}
assert state(call("post_leases_release", body=m.Releases(claims=[m.Claim(**claim)]))) == m.TaskState.QUEUED
for retry, then in [({"after_ms": 0}, m.TaskState.QUEUED), ("never", m.TaskState.DEAD)]:
    failure = m.Failure.from_dict(lease() | {"error": "busy", "retry": retry})
    assert state(call("post_leases_fail", body=m.Failures(claims=[failure]))) == then
assert len(call("get_tasks_id_failures", first.id).failures) == 2
assert [task.id for task in call("get_tasks", state=[m.GetTasksStateItem.DEAD]).tasks] == [first.id]
assert call("get_tasks_summary", queue="mail").counts.dead == 1
assert state(call("post_tasks_retry", body=m.Selection(filter_=m.Filter(queue="mail")))) == m.TaskState.QUEUED

done = m.Completions(claims=[m.Completion(**lease(), result=[1, 2])])
assert state(call("post_leases_complete", body=done)) == m.TaskState.SUCCEEDED
assert call("get_tasks_id_wait", first.id).end.result == [1, 2]
later = datetime.datetime(2100, 1, 1, tzinfo=datetime.timezone.utc)
call("post_tasks_reschedule", body=m.Rescheduling(tasks=[second.id], run_at=later))
assert call("get_tasks_id", second.id).run_at == later
refusal = routes["post_tasks_prune"].sync(client=client, body=m.Selection(tasks=[first.id]))
assert refusal.type_.value == "urn:tripod:problem:wrong-state", refusal
assert state(call("post_tasks_cancel", body=m.Selection(tasks=[second.id]))) == m.TaskState.CANCELLED
assert len(call("post_tasks_prune", body=m.Selection(tasks=[first.id, second.id])).answers) == 2

[command] = call("post_tasks", body=m.NewTask(command=m.Command(argv=["printf", "\\377"]))).tasks
assert call("get_tasks_id_wait", command.id).state == m.TaskState.SUCCEEDED
assert call("get_tasks_id_output", command.id).payload.read() == b"\xff"
assert call("put_schedules_name", "daily", body=m.NewSchedule(cron="@daily", task=letter)).queue == "mail"
call("delete_schedules_name", "daily")
for route in "queues schedules workers commands access metrics healthz readyz openapi_json".split():
    assert call("get_" + route), route
