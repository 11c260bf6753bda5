"""Fields of the types that pydantic validates itself."""

from datetime import UTC, datetime, timedelta, timezone
from ipaddress import IPv4Address

from pydantic import AwareDatetime, BaseModel, HttpUrl

import pynori


class Visit(BaseModel):
    url: HttpUrl
    ip: IPv4Address
    at: AwareDatetime


def test_they_can_be_compared_and_updated() -> None:
    """With their own values, and URLs also as strings."""
    url, ip, at = HttpUrl("http://a.example/x"), IPv4Address("192.0.2.1"), datetime(2026, 1, 1, tzinfo=UTC)
    with pynori.open("mem://") as db:
        visits = db.collection(Visit)
        key, fields = visits.put(Visit(url=url, ip=ip, at=at)), visits.fields
        same = at.astimezone(timezone(timedelta(hours=2)))
        for each in (fields.url == url, fields.url.startswith("http://a."), fields.ip == ip, fields.at == same):
            assert visits.where(each).count() == 1
        assert visits.update(key, ip=ip + 1).ip == ip + 1
        assert visits.where(fields.at <= at).update(url=HttpUrl("http://b.example/")) == 1
        assert visits[key].url == HttpUrl("http://b.example/")
