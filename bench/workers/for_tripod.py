"""The jobs as tasks of Tripod: with a kind for each size, or with one for all."""

import jobs
import tripod

app = tripod.App()
for kind in ["any", *map(str, jobs.MIB)]:
    app.task(kind=kind)(jobs.work)
