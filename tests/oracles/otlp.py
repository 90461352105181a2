"""Decodes the requests of `ringfleet trace export` with OpenTelemetry's own definitions, which refuse unknown fields.

    python tests/oracles/otlp.py requests.json
"""

import base64
import importlib
import json
import sys
from pathlib import Path
from typing import Any

# Imported by name, so that the linters need not install them.
json_format = importlib.import_module("google.protobuf.json_format")
service = importlib.import_module("opentelemetry.proto.collector.trace.v1.trace_service_pb2")
trace = importlib.import_module("opentelemetry.proto.trace.v1.trace_pb2")


def with_base64_ids(fields: dict[str, Any]) -> dict[str, Any]:
    """OTLP's JSON differs from protobuf's only in having hexadecimal ids."""
    for name in fields.keys() & {"traceId", "spanId", "parentSpanId"}:
        fields[name] = base64.b64encode(bytes.fromhex(fields[name])).decode()
    return fields


def main() -> None:
    spans = {}
    for body in json.loads(Path(sys.argv[1]).read_text(), object_hook=with_base64_ids):
        for resource in json_format.ParseDict(body, service.ExportTraceServiceRequest()).resource_spans:
            names = {it.key: it.value.string_value for it in resource.resource.attributes}
            for span in resource.scope_spans[0].spans:
                assert span.name.startswith(names["service.name"] + " ")
                assert (len(span.trace_id), len(span.span_id), span.kind) == (16, 8, trace.Span.SPAN_KIND_CONSUMER)
                assert 1.7e18 < span.start_time_unix_nano <= span.end_time_unix_nano
                spans[span.span_id] = span
    children = [span for span in spans.values() if span.parent_span_id]
    assert (len(spans), [span.name for span in children]) == (8, ["test.sink Stamped"] * 2)
    assert all(spans[span.parent_span_id].trace_id == span.trace_id for span in children)
    assert sum(span.status.code == trace.Status.STATUS_CODE_ERROR for span in spans.values()) == 2
    assert [event.name for span in spans.values() for event in span.events] == ["reply"]


if __name__ == "__main__":
    main()
