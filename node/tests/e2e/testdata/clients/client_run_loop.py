"""A worker whose jobs of the kind loop run as many children as their input says, one after another."""

import workmanager


def loop(job):
    text = ""
    for i in range(int(job.text())):
        [text] = job.run(f"turn {i}", "tool", [str(i)])
    return text


workmanager.Client().work({"loop": loop, "tool": lambda job: job.text()})
