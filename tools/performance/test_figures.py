"""Tests of the decisions and the documents, with invented results."""

import contextlib
import io
import json
import math
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from xml.etree import ElementTree

import main
import pages
import readers
import rows
from readers import Output
from results import FiguresError, Machine, Measurement, Program, Results
from sections import SECTIONS
from values import DASH, TIMES, Comparison, Unit

PROGRAM = Program("9.9.9", "1a2b3c4d", "packaged program", "0" * 64)
MACHINE = Machine("a processor", 2, 16, "Linux 7.3", "ext4", "OpenJDK 17", "0" * 12)
PAGE = f"Before.\n{pages.BEGIN}\nOld figures.\n{pages.END}\nAfter.\n"
PRESENT = dict.fromkeys(pages.EXCERPTS, PAGE)


def invented() -> Results:
    """Complete results, in which FerroMQ is twice as good in every row."""
    sections = {it.name: Measurement(it.command, "2000-01-01", 1, {}) for it in SECTIONS}
    for table in pages.TABLES.values():
        for row in table.rows:
            for measure in table.measures:
                values = sections[row.section].samples.setdefault(row.prefix + measure.name, {})
                values[row.ours] = [200.0 if measure.unit is Unit.RATE else 50.0] * 3
                values[row.theirs] = [100.0] * 3

    for columns in pages.BATCH_TABLES.values():
        for row, measure in columns:
            for load in rows.BATCH_LOADS:
                values = sections[row.section].samples.setdefault(f"{load}: {measure.name}", {})
                values |= {row.ours: [50.0] * 3, row.theirs: [100.0] * 3}

    sections["failover"].samples["through the proxy: pause_us"] = {"FerroMQ": [20000.0]}
    sections["failover"].samples["lost"] = {"FerroMQ": [0.0], "stock": [0.0]}
    sections["instructions"].samples["pull"] = {"FerroMQ": [1234.0]}
    return Results(PROGRAM, MACHINE, sections)


class Files(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.redirect_stderr(io.StringIO()))
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.file = self.root / main.RECORDED
        self.file.parent.mkdir(parents=True)
        main.write(self.root, PRESENT)

    def publish(self) -> None:
        invented().save(self.file)
        main.write(self.root, main.documents(self.root, invented()))
        main.check(self.root)

    def test_a_run_resumes_with_the_missing_and_the_changed_sections(self) -> None:
        results = invented()
        del results.sections["pull"]
        results.sections["java"] = replace(results.sections["java"], command="another")
        results.save(self.file)

        resumed = main.resume(self.file, PROGRAM, MACHINE)
        self.assertEqual(resumed, results)
        self.assertEqual(main.names_of(main.missing(resumed, quick=False)), "java pull")
        with self.assertRaisesRegex(FiguresError, "sections: java pull"):
            main.check(self.root)

    def test_an_earlier_release_needs_no_results_of_a_newer_section(self) -> None:
        results = invented()
        self.assertIn("50 B / 100 B", pages.render(results, PRESENT)[pages.PAGE])
        self.assertIn("### Flushing", pages.render(results, PRESENT)[pages.PAGE])
        newer = "java-default java-sync batches"
        for name in newer.split():
            del results.sections[name]
        self.assertEqual(main.names_of(main.missing(results, quick=False)), newer)

        results.program = replace(PROGRAM, version="0.5.0")
        self.assertEqual(main.missing(results, quick=False), [])
        for heading in ("### Compressed batches", "### Flushing"):
            self.assertNotIn(heading, pages.render(results, PRESENT)[pages.PAGE])

    def test_results_of_another_program_or_machine_are_refused(self) -> None:
        invented().save(self.file)
        with self.assertRaisesRegex(FiguresError, "sha256 was"):
            main.resume(self.file, replace(PROGRAM, sha256="1"), MACHINE)
        with self.assertRaisesRegex(FiguresError, "cores was 2 and is 4"):
            main.resume(self.file, PROGRAM, replace(MACHINE, cores=4))

    def test_the_check_notices_an_edit_of_each_document(self) -> None:
        for path in (pages.PAGE, pages.CHART, *pages.EXCERPTS):
            self.publish()
            file = self.root / path
            file.write_text(file.read_text().replace("9.9.9", "9.9.8"))
            with self.assertRaisesRegex(FiguresError, f"{path} differs"):
                main.check(self.root)

    def test_the_check_needs_results(self) -> None:
        self.publish()
        self.file.unlink()
        with self.assertRaisesRegex(FiguresError, "is missing"):
            main.check(self.root)


class Documents(unittest.TestCase):
    def test_a_loss_is_counted_in_the_readme_and_shown_in_the_page_and_the_chart(self) -> None:
        results = invented()
        won = pages.render(results, PRESENT)
        results.sections["kafka"].samples["read a backlog: records/s"]["standalone"] = [80.0] * 3
        lost = pages.render(results, PRESENT)

        loss = f"Compared with Kafka: reading a backlog (records/s **0.80{TIMES}**)."
        self.assertNotIn("Compared with Kafka:", won[pages.PAGE])
        self.assertIn(loss, lost[pages.PAGE])
        self.assertIn("worse in none", won[pages.README])
        self.assertIn("worse in 1 of 10 loads against Kafka.", lost[pages.README])
        # The legend has one box of this class.
        for documents, count in ((won, 1), (lost, 2)):
            chart = ElementTree.fromstring(documents[pages.CHART])
            self.assertEqual(len(chart.findall("*[@class='worse']")), count)

    def test_the_rest_of_a_page_stays(self) -> None:
        for path in pages.EXCERPTS:
            page = pages.render(invented(), PRESENT)[path]
            self.assertTrue(page.startswith("Before.\n") and page.endswith("\nAfter.\n"))
            self.assertNotIn("Old figures", page)

    def test_the_sizing_guide_computes_cores_from_the_median_cost(self) -> None:
        results = invented()
        results.sections["java"].samples["cpu_us"]["FerroMQ"] = [9.0, 10.0, 90.0]
        results.sections["pull"].samples["cpu_us"]["FerroMQ"] = [1.0] * 3

        guide = pages.render(results, PRESENT)[pages.SIZING]
        self.assertIn("Java remoting producer | 10.0 µs | 2.0 |", guide)
        self.assertIn("= 2.6 cores", guide)

    def test_the_default_flush_stands_beside_the_unflushed_mode(self) -> None:
        results = invented()
        results.sections["java-default"].samples["cpu_us"]["FerroMQ"] = [17.0] * 3

        documents = pages.render(results, PRESENT)
        for path in (pages.PAGE, *pages.EXCERPTS):
            self.assertIn("| 17.0 µs ", documents[path])
            self.assertIn("| 50.0 µs ", documents[path])

    def test_a_measured_section_must_have_all_its_values(self) -> None:
        results = invented()
        del results.sections["one"].samples["p99_us"]
        with self.assertRaisesRegex(FiguresError, "one has no values of 'p99_us'"):
            pages.render(results, PRESENT)

    def test_a_cell_has_the_medians_and_their_ratio(self) -> None:
        cases: list[tuple[Unit, list[float], list[float], str]] = [
            (Unit.RATE, [1.5e6, 9e9, 1], [5e5] * 3, f"1.50M / 500k = 3.00{TIMES}"),
            (Unit.MICROSECONDS, [2100], [999.7], f"2.10 ms / 1.00 ms = **2.10{TIMES}**"),
            (Unit.MICROSECONDS, [10.02], [10], f"10.0 µs / 10.0 µs = 1.00{TIMES}"),
            (Unit.MEBIBYTES, [77], [1700], f"77 MiB / 1,700 MiB = 0.045{TIMES}"),
            (Unit.MICROSECONDS, [1], [0], f"1.00 µs / 0.00 µs = {DASH}"),
            (Unit.RATE, [math.nan], [math.nan], f"{DASH} / {DASH} = {DASH}"),
        ]
        for unit, ours, theirs, expected in cases:
            self.assertEqual(Comparison(unit, ours, theirs).show(), expected)


class Readers(unittest.TestCase):
    def test_a_table_with_other_columns_is_refused(self) -> None:
        table = "| row | instructions per message |\n| --- | --- |\n| pull | 1285 |\n"
        samples = readers.collect(readers.instructions(Output(table, "")))
        self.assertEqual(samples, {"pull": {"FerroMQ": [1285]}})
        with self.assertRaisesRegex(FiguresError, "no table with the columns"):
            list(readers.instructions(Output(table.replace("message", "batch"), "")))

    def test_the_failover_table_fills_its_row_of_the_page(self) -> None:
        table = (
            "| event | client | whose | failed sends | without success, each round | lost |\n"
            "| --- | --- | --- | --- | --- | --- |\n"
            "| Killed | asks for routes each second | FerroMQ | 49 | 1.25 s | 0 |\n"
            "| Killed | through the proxy | FerroMQ | 1 | 0.03 s | 0 |\n"
            "| Killed | asks for routes each second | RocketMQ 5.5.0 | 46 | 2.50 s | 0 |\n"
        )
        results = invented()
        samples = readers.collect(readers.failover(Output(table, "")))
        results.sections["failover"] = replace(results.sections["failover"], samples=samples)

        lines = pages.render(results, PRESENT)[pages.PAGE].splitlines()
        row = next(line for line in lines if line.startswith("| a killed master"))
        self.assertIn(f"0.50{TIMES}", row)

    def test_a_run_without_messages_is_refused(self) -> None:
        runs = {"server": "stock", "others_cores": 0, "runs": [{"messages": 0, "errors": {"2": 9}}]}
        printed = "A table.\n" + json.dumps({"states": [], "runs": [runs]})
        with self.assertRaisesRegex(FiguresError, "no message succeeded"):
            list(readers.comparison(Output(printed, "")))
