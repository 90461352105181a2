"""Reads what `ringfleet explain --prov` says about an alert of txmon with the `prov` package, and follows it to its causes.

    python tests/oracles/provenance.py alert.ttl
"""

import importlib
import json
import sys
from typing import Any

# Imported by name, so that the linters need not install it.
model = importlib.import_module("prov.model")


def value(record: Any, name: str) -> Any:
    return next(value for key, value in record.attributes if str(key) == name)


def main() -> None:
    document = model.ProvDocument.deserialize(sys.argv[1], format="rdf", rdf_format="turtle")
    elements = {record.identifier: record for record in document.get_records(model.ProvElement)}

    def related(kind: Any, record: Any) -> dict[str, Any]:
        ends = (elements[it.args[1]] for it in document.get_records(kind) if it.args[0] == record.identifier)
        return {str(end.label): end for end in ends}

    [alert] = (entity for entity in document.get_records(model.ProvEntity) if str(entity.label) == "RuleAlert")
    assert value(alert, "rf:topic") == "txmon.v2.alerts"
    assert json.loads(value(alert, "rf:fields"))["last_seq"] == 2
    handler = related(model.ProvGeneration, alert)["txmon.v2.account/7 Posting"]
    assert isinstance(handler, model.ProvActivity) and handler.get_startTime().year >= 2025
    used = related(model.ProvUsage, handler)
    assert [value(used[table], "rf:version").value for table in ("txmon.rules", "txmon.model")] == ["1", "2"]
    assert json.loads(value(used["Posting"], "rf:fields"))["cents"] == 2_000_000
    assert len(value(used["Posting"], "rf:trace")) == 32
    assert list(related(model.ProvDerivation, alert)) == ["Posting"]
    assert value(related(model.ProvAssociation, handler)["txmon.v2.account"], "rf:codeHash").startswith("0x")
    [session] = related(model.ProvAttribution, used["Posting"])
    assert session.startswith("session ")


if __name__ == "__main__":
    main()
