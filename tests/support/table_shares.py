"""Lets a leader replicate so little spare memory that a table has room for only a few rows."""

from sybline.state_machine import table_shares
from sybline.state_machine.commands import AdoptSettings


def limit_table(log, monkeypatch, table, rows):
    """The other tables keep their limits."""
    rows_max = getattr(table_shares.TableShare.rows_max, "real", table_shares.TableShare.rows_max)

    def only_this(share, spare_bytes):
        return rows_max(share, spare_bytes if share is table else None)

    only_this.real = rows_max
    monkeypatch.setattr(table_shares, "_SPARE_BYTES_MIN", 0)
    monkeypatch.setattr(table_shares.TableShare, "rows_max", only_this)
    spare_bytes = -(-100 * rows * table.row_bytes // table.percent)
    log.apply(AdoptSettings(((table_shares.SPARE_BYTES_SETTING, str(spare_bytes)),)))
