"""Makes Sentry compress with gzip: it prefers brotli, which the receiver cannot decode."""

import sys

sys.modules["brotli"] = None
