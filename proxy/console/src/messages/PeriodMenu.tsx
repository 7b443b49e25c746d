// The choice of the period in which messages or dead letters are searched.
import { Check, ChevronDown, Clock } from "lucide-preact";
import { useState } from "preact/hooks";
import { Button, Dialog, Field, format, Menu, setParams, TextInput } from "../kit";
import { PERIODS, periodLabel, range } from "./scope";
import { t } from "./texts";

export const choosePeriod = (period: string) => setParams({ period, live: null, message: null }, { push: true });

/** A time in the form of an input of the type `datetime-local`. */
export const localTime = (ms: number) => `${format.date(ms)}T${format.clock(ms)}`;

interface Props {
  period: string;
  onChange: (period: string) => void;
}

export function PeriodMenu({ period, onChange }: Props) {
  const [custom, setCustom] = useState(false);
  const items = ["", ...Object.keys(PERIODS)].map((name) => ({
    label: periodLabel(name),
    icon: name === period ? Check : undefined,
    onClick: () => onChange(name),
  }));
  return (
    <div class="choices">
      <Menu icon={Clock} items={[...items, { label: t.customPeriod, onClick: () => setCustom(true) }]}>
        {periodLabel(period)}
        <ChevronDown class="icon muted" aria-hidden="true" />
      </Menu>
      {custom && <CustomPeriod period={period} onChange={onChange} onClose={() => setCustom(false)} />}
    </div>
  );
}

function CustomPeriod({ period, onChange, onClose }: Props & { onClose: () => void }) {
  const { fromMs = Date.now() - PERIODS["1h"], toMs = Date.now() } = range(period);
  const [from, setFrom] = useState(localTime(fromMs));
  const [to, setTo] = useState(localTime(toMs));
  const [start, end] = [Math.max(0, Date.parse(from)), Date.parse(to) + 999];
  const submit = () => {
    onChange(`${start}-${end}`);
    onClose();
  };
  const footer = (
    <Button submit kind="primary" disabled={!(start < end)}>
      {t.search}
    </Button>
  );
  return (
    <Dialog title={t.period} onClose={onClose} onSubmit={submit} footer={footer}>
      <div class="fields">
        <Field label={t.from(format.zone())}>
          <TextInput type="datetime-local" required value={from} onChange={setFrom} />
        </Field>
        <Field label={t.to(format.zone())} error={start >= end && t.endBeforeStart}>
          <TextInput type="datetime-local" required value={to} onChange={setTo} />
        </Field>
      </div>
    </Dialog>
  );
}
