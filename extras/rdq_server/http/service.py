"""What all HTTP requests of one server share, in the API and in the console."""

from rdq_server.core.runtime import Runtime
from rdq_server.http.bodies import Bodies
from rdq_server.http.streams import Streams
from rdq_server.settings import Settings


class Service(Runtime):
    """The core, with the limits on bodies and streams."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.streams = Streams(self.wakeups, self.open_streams)
        self.bodies = Bodies(settings.client_timeout, self.memory)
        self.gauge("body_bytes", "Bytes of large bodies in memory.", self.memory.held.total)
        self.gauge("streams", "Open exports and event streams.", self.open_streams.total)
