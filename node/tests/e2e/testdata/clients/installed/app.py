import sys
import threading

import workmanager

queue = workmanager.Client()
stop = threading.Event()
threading.Thread(target=queue.work, args=[{"upper": lambda job: job.text().upper()}], kwargs={"stop": stop}).start()
try:
    sys.stdout.buffer.write(queue.output(queue.submit("upper", "hello"), timeout=60))
finally:
    stop.set()
