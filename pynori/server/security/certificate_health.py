"""What operators are told of a node's certificate: at the start, in the health check and in the metrics."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

from prometheus_client.core import GaugeMetricFamily, Metric

from pynori.config import Settings
from pynori.errors import CannotStart
from pynori.runtime.net.address import Address
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock
from pynori.security.node import NodeTls
from pynori.server.base.service import Service
from pynori.server.security.renewal import Renewal

_LAST_PART = 4  # a short-lived certificate is reported only in the last quarter of its life, when renewals are overdue


def check_at_start(tls: NodeTls, settings: Settings, clock: Clock) -> list[str]:
    """Check the certificate when the server starts, and return warnings for the log.

    Raises CannotStart if no client would accept the certificate and no peer can renew it, or if it is not for the host
    of PublicServerUrl.
    """
    certificate = tls.credential.certificate
    warnings = []
    if fault := certificate.fault_as_server(clock.now()):
        message = f"the certificate '{certificate.name}' {fault}; put a new one into {settings.certificate_path}"
        if not tls.held.has_peers:
            raise CannotStart(f"Security.Certificate: {message}")
        warnings.append(message)
    host = Address.parse(settings.public_url or settings.server_url).host
    if not certificate.covers(host):
        message = f"the certificate is for {', '.join(certificate.hosts)}, and not for {host}"
        if settings.public_url is not None:
            raise CannotStart(f"PublicServerUrl: {message}")
        warnings.append(f"{message}; set PublicServerUrl to the address that clients and other nodes use")
    return warnings


class CertificateHealth(Service):
    def __init__(self, tls: NodeTls, renewal: Renewal, settings: Settings, clock: Clock) -> None:
        self._tls = tls
        self._renewal = renewal
        self._warning = timedelta(days=settings.certificate_warning_days)
        self._clock = clock

    def shape(self) -> dict[str, Any]:
        certificate = self._tls.credential.certificate
        return {
            "thumbprint": certificate.thumbprint,
            "hosts": certificate.hosts,
            "not_after": certificate.not_after,
            "days_left": (certificate.not_after - self._clock.now()).days,
            "renewal_waits_for": self._renewal.waits_for(),
        }

    def problems(self) -> list[Problem]:
        problems = [
            Problem(f"certificate-renewal/{what}", f"{what}: {cause}") for what, cause in self._renewal.failures.items()
        ]
        certificate = self._tls.credential.certificate
        now = self._clock.now()
        warning_period = min(self._warning, (certificate.not_after - certificate.not_before) / _LAST_PART)
        if lapse := certificate.lapse(now):
            problems.append(Problem("certificate", f"the server's certificate {lapse}"))
        elif certificate.not_after - now < warning_period:
            text = f"the server's certificate expires on {certificate.not_after:%Y-%m-%d %H:%M} UTC"
            problems.append(Problem("certificate", text))
        if waiting := self._renewal.waits_for():
            until = "are back" if self._tls.held.waiting else "know the new one"
            text = f"the previous certificate stays valid until these nodes {until}: {', '.join(waiting)}"
            problems.append(Problem("certificate-renewal", text))
        return problems

    def families(self) -> Iterator[Metric]:
        expiry = self._tls.credential.certificate.not_after.timestamp()
        yield GaugeMetricFamily(
            "pynori_certificate_expiry_timestamp_seconds", "When the server's certificate expires.", expiry
        )
