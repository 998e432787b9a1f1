"""Gives a table so small a share of the memory that it has room for only a few rows."""

from sybline.state_machine import table_shares
from sybline.state_machine.commands import AdoptSettings


def limit_table(log, monkeypatch, table, rows):
    rows_max = table_shares.TableShare.rows_max

    def lowered(share, spare_bytes):
        return rows if share is table and spare_bytes is not None else rows_max(share, spare_bytes)

    monkeypatch.setattr(table_shares.TableShare, "rows_max", lowered)
    log.apply(AdoptSettings(((table_shares.SPARE_BYTES_SETTING, str(table_shares.SMALL_SPARE_BYTES)),)))
