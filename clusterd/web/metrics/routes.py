"""Serves metrics to Prometheus, which authenticates with an API token that has the viewer role.

GET /metrics             clusterd's own metrics
GET /metrics/targets     all nodes, for HTTP service discovery
GET /metrics/ha_cluster  metrics named as in ha_cluster_exporter, for existing dashboards
GET /metrics/pve         metrics named as in prometheus-pve-exporter, for existing dashboards
"""

from __future__ import annotations

from contextlib import suppress

from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from clusterd.admin.cluster.status import read_full_status
from clusterd.client import AsyncClient, ClientError
from clusterd.host import extensions
from clusterd.host.certificate_fields import read_certificate
from clusterd.paths import certificate_path
from clusterd.web.callers import Callers
from clusterd.web.endpoints import endpoint
from clusterd.web.metrics.cluster import cluster_metrics
from clusterd.web.metrics.exposition import CONTENT_TYPE, Metric, write_metrics
from clusterd.web.metrics.ha_cluster import ha_cluster_metrics
from clusterd.web.metrics.proxmox import proxmox_metrics
from clusterd.web.metrics.targets import list_targets
from clusterd.web.proxmox.routes import read_resources

_ADDED = list(extensions.load_all("metrics").values())


def routes(callers: Callers) -> list[Route]:
    return [
        Route("/metrics", endpoint(callers, _own, _refuse)),
        Route("/metrics/targets", endpoint(callers, _targets, _refuse)),
        Route("/metrics/ha_cluster", endpoint(callers, _ha_cluster, _refuse)),
        Route("/metrics/pve", endpoint(callers, _proxmox, _refuse)),
    ]


async def _own(_: Request, cluster: AsyncClient) -> Response:
    status = await read_full_status(cluster)
    metrics = cluster_metrics(status, await cluster.links(), await _certificate_end(cluster, status["node"]["name"]))
    for read_added in _ADDED:
        with suppress(ClientError):  # the node's own metrics matter most while its files cannot be read
            metrics += await read_added(cluster)
    return _written(metrics)


async def _targets(request: Request, cluster: AsyncClient) -> Response:
    return JSONResponse(list_targets(await cluster.status(), request.url.hostname or "", request.url.port))


async def _ha_cluster(_: Request, cluster: AsyncClient) -> Response:
    return _written(ha_cluster_metrics(await cluster.status(), await cluster.links()))


async def _proxmox(_: Request, cluster: AsyncClient) -> Response:
    return _written(proxmox_metrics(await cluster.status(), await read_resources(cluster)))


async def _certificate_end(cluster: AsyncClient, node: str) -> float | None:
    """Return when a node's certificate expires, or None if the certificate is missing or cannot be read."""
    try:
        return read_certificate((await cluster.cat(certificate_path(node)))["data"]).end
    except (ClientError, ValueError):
        return None


def _written(metrics: list[Metric]) -> Response:
    return Response(write_metrics(metrics), headers={"content-type": CONTENT_TYPE})


def _refuse(error: ClientError, status: int) -> Response:
    return PlainTextResponse(f"{error.message}\n", status)
