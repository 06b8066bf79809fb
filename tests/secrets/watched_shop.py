"""The shop with Sentry and OpenTelemetry, which both print what they would send."""

import json

import sentry_sdk
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

from rdq_runner import otel
from rdq_runner.sentry import RdqIntegration
from tests.secrets.shop import handlers


class Printer(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        print(json.dumps(envelope.get_event()), flush=True)


sentry_sdk.init(
    "http://key@localhost/1",
    transport=Printer,
    auto_enabling_integrations=False,
    integrations=[RdqIntegration()],
)
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(ConsoleSpanExporter()))
trace.set_tracer_provider(provider)
otel.instrument(handlers)
