"""What rdq has logged, in the process of a test or in a file."""


def events(caplog):
    """Return the events of the captured records, without their fields."""
    return [getattr(record, "rdq_event", record.msg) for record in caplog.records]


def whole_lines(file):
    """Return the text of a file that is being appended to, without an unfinished last line.

    A reader can see the first part of a single write, if that crosses the border of a page.
    """
    text, end, _ = file.read_bytes().rpartition(b"\n")
    return (text + end).decode()
