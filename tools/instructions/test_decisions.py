"""Tests --verify and --record with prepared counts."""

import io
import tempfile
import unittest
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import main
from baseline import Baseline, Counts

OLD = Baseline("here", {"one": 1000, "pull": 200})


class Decisions(unittest.TestCase):
    def setUp(self) -> None:
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "recorded.toml"
        self.file.write_text(OLD.text())
        self.enterContext(redirect_stdout(io.StringIO()))
        self.advice = self.enterContext(redirect_stderr(io.StringIO()))

    def status(self, runs: dict[str, list[int]], on: str = "here", record: bool = False) -> int:
        """Runs a command, which must measure each row exactly as often as it has counts."""

        def count(names: list[str]) -> Counts:
            return {name: runs[name].pop(0) for name in names}

        status = (main.record if record else main.verify)(self.file, on, list(runs), count)
        self.assertFalse(any(runs.values()), runs)
        return status

    def recorded(self) -> Baseline:
        return Baseline.parse(self.file.read_text())

    def test_five_percent_more_passes_without_a_repetition(self) -> None:
        self.assertEqual(self.status({"one": [1050], "pull": [195]}), 0)
        self.assertEqual(self.advice.getvalue(), "")

    def test_a_disturbed_row_is_repeated_until_it_passes(self) -> None:
        self.assertEqual(self.status({"one": [1200, 1300, 1010], "pull": [300, 200]}), 0)

    def test_lasting_growth_fails_although_another_row_has_shrunk(self) -> None:
        self.assertEqual(self.status({"one": [1051, 1060, 1051], "pull": [100]}), 1)
        self.assertIn(f"accept the cost with `{main.RECORD} one`", self.advice.getvalue())
        self.assertEqual(self.recorded(), OLD)

    def test_a_gain_passes_with_the_advice_to_record_it(self) -> None:
        self.assertEqual(self.status({"pull": [100]}), 0)
        self.assertIn(f"{main.RECORD} pull", self.advice.getvalue())

    def test_a_row_without_a_recorded_count_fails_on_every_platform(self) -> None:
        for platform in ("here", "elsewhere"):
            self.assertEqual(self.status({"pipelined": []}, on=platform), 1)

    def test_another_platform_is_counted_but_reported_as_skipped(self) -> None:
        self.assertEqual(self.status({"one": [2000]}, on="elsewhere"), main.CANNOT_RUN)

    def test_recording_takes_the_median_and_keeps_the_other_rows(self) -> None:
        self.assertEqual(self.status({"one": [1900, 1100, 1200]}, record=True), 0)
        self.assertEqual(self.recorded(), Baseline("here", {"one": 1200, "pull": 200}))
        self.assertEqual(self.status({"one": [1250]}), 0)

    def test_the_counts_of_two_platforms_are_never_mixed(self) -> None:
        self.assertEqual(self.status({"one": []}, on="elsewhere", record=True), 1)
        self.assertEqual(self.recorded(), OLD)
        runs = {name: [7, 7, 7] for name in main.NAMES}
        self.assertEqual(self.status(runs, on="elsewhere", record=True), 0)
        self.assertEqual(self.recorded(), Baseline("elsewhere", dict.fromkeys(main.NAMES, 7)))
