# Build it in the root of a checkout: docker build --file deploy/Dockerfile --tag pynori .
FROM python:3.14-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
COPY pyproject.toml setup.py MANIFEST.in README.md LICENSE NOTICE /source/
COPY docs /source/docs
COPY ext /source/ext
COPY pynori /source/pynori
# Add the extras that your tasks need, such as cloud or postgresql.
ARG EXTRAS=security,kv
RUN python -m venv /opt/pynori && /opt/pynori/bin/pip install --no-cache-dir "/source[$EXTRAS]"

FROM python:3.14-slim
COPY --from=build /opt/pynori /opt/pynori
RUN useradd --system --uid 10001 --no-create-home pynori && install --directory --owner pynori /data
ENV PATH=/opt/pynori/bin:$PATH
ENV PYNORI_DATA_DIR=/data/pynori
ENV PYNORI_HEALTH_URL=0.0.0.0:8081
ENV PYNORI_LOG_FORMAT=json
USER 10001
VOLUME /data
EXPOSE 8080 8081 6000
HEALTHCHECK CMD ["python", "-c", "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8081/readyz')"]
ENTRYPOINT ["pynori"]
# The server also needs a certificate, or PYNORI_UNSECURED_ACCESS_ALLOWED.
CMD ["serve", "--url=0.0.0.0:8080"]
