"""A request that says what its sender has seen is refused if that has changed, on any server."""

from concurrent.futures import ThreadPoolExecutor

from tests.support.incidents import Incident
from tests.support.servers import Api, Site


def test_two_servers_start_one_redrive(site: Site, api: Api) -> None:
    incident = Incident(site, 30)
    now = site.value("select clock_timestamp()").isoformat()
    seen = {"queue": incident.queue, "until": now, "seen_at": now, "seen_count": 30}
    with site.serve() as other, ThreadPoolExecutor() as pool:
        clients = [api.client("operator"), other.client("operator")]
        answers = pool.map(lambda c: c.post("/v1/runs", json=seen | {"verb": "redrive"}), clients)
        assert sorted(answer.status_code for answer in answers) == [202, 409]
    assert clients[0].post("/v1/runs", json=seen | {"verb": "purge"}).status_code == 409
    assert incident.dead() == 20


def test_a_resume_does_not_end_a_pause_that_its_sender_has_not_seen(site: Site, api: Api) -> None:
    queue, client = site.queue(), api.client("operator")
    seen = {"seen_at": site.value("select clock_timestamp()").isoformat()}
    for path, body in (queue, {}), (f"{queue}/lanes", {"lane": "a"}):
        assert client.post(f"/v1/queues/{path}/pause", json=body).status_code == 204
        assert client.post(f"/v1/queues/{path}/resume", json=body, params=seen).status_code == 409
        assert client.post(f"/v1/queues/{path}/resume", json=body).status_code == 204
