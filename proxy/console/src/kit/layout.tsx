// The parts of a page: its heading, tabs, cards, key figures and the side panel.
import { X } from "lucide-preact";
import { type ComponentChildren, Fragment } from "preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { t } from "../texts";
import { Button, classes } from "./Button";
import { Badge, type Tone } from "./marks";

export function Page(props: {
  title: string;
  /** The list to which the object belongs: "Topics / orders". */
  parent?: { label: string; href: string };
  badges?: ComponentChildren;
  /** One line below the title. */
  note?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}) {
  const { title, parent } = props;
  useEffect(() => {
    document.title = [title, parent?.label, "FerroMQ"].filter(Boolean).join(" · ");
  }, [title, parent?.label]);
  return (
    <>
      <header class="page-head">
        <div class="grow">
          <div class="row wrap">
            <h1>
              {parent && (
                <span class="muted">
                  <a href={parent.href}>{parent.label}</a>
                  {" / "}
                </span>
              )}
              {title}
            </h1>
            {props.badges}
          </div>
          {props.note && <p class="muted">{props.note}</p>}
        </div>
        {props.actions && <div class="row wrap">{props.actions}</div>}
      </header>
      {props.children}
    </>
  );
}

export interface Tab {
  id: string;
  label: string;
  href: string;
  badge?: string | number | false | null;
  tone?: Tone;
  /** A number that is not part of the link's name. */
  count?: string;
}

export function Tabs(props: {
  tabs: (Tab | false | null | undefined)[];
  current: string;
  label?: string;
  class?: string;
}) {
  const { tabs, current } = props;
  // On a narrow screen the row scrolls, and the current tab must stay in view.
  const row = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    const element = row.current as HTMLElement;
    const observer = new ResizeObserver(() => {
      const tab = element.querySelector<HTMLElement>("[aria-current]");
      if (tab) element.scrollLeft = tab.offsetLeft - (element.clientWidth - tab.offsetWidth) / 2;
    });
    for (const part of [element, ...element.children]) observer.observe(part);
    return () => observer.disconnect();
  }, [current]);
  return (
    <nav ref={row} class={classes("tabs", props.class)} aria-label={props.label ?? t.tabs}>
      {tabs.map(
        (tab) =>
          tab && (
            <a key={tab.id} href={tab.href} aria-current={tab.id === current ? "page" : undefined}>
              {tab.label} {tab.badge != null && tab.badge !== false && <Badge tone={tab.tone}>{tab.badge}</Badge>}
              {tab.count && (
                <span class="muted small" aria-hidden="true">
                  {tab.count}
                </span>
              )}
            </a>
          ),
      )}
    </nav>
  );
}

export function Card(props: {
  title?: ComponentChildren;
  /** Grey words after the title. */
  note?: ComponentChildren;
  actions?: ComponentChildren;
  footer?: ComponentChildren;
  /** Adds space around the content. Tables and plots need none. */
  padded?: boolean;
  class?: string;
  children?: ComponentChildren;
}) {
  return (
    <section class={classes("card", props.class)}>
      {(props.title || props.actions) && (
        <header>
          {props.title && <h2>{props.title}</h2>}
          {props.note && <span class="muted">{props.note}</span>}
          {props.actions && <div class="row wrap end">{props.actions}</div>}
        </header>
      )}
      {props.padded ? <div class="padded stack">{props.children}</div> : props.children}
      {props.footer && <footer>{props.footer}</footer>}
    </section>
  );
}

/** Shows a panel beside its content. On a narrow screen, the panel comes first. */
export function Split({ panel, children }: { panel?: ComponentChildren; children: ComponentChildren }) {
  return (
    <div class={panel ? "columns split" : "split"}>
      <div class="stack">{children}</div>
      {panel}
    </div>
  );
}

/** The details of a selected row. Its children are `<section>` elements. Escape closes it. */
export function Panel(props: {
  title: string;
  onClose: () => void;
  /** Quiet buttons before the close button. */
  actions?: ComponentChildren;
  footer?: ComponentChildren;
  children: ComponentChildren;
}) {
  const panel = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null;
    const element = panel.current;
    element?.focus({ preventScroll: matchMedia("(min-width: 1201px)").matches });
    return () => {
      if (element?.contains(document.activeElement) || document.activeElement === document.body) opener?.focus();
    };
  }, []);
  useEffect(() => {
    const close = (event: KeyboardEvent) => {
      const covered = document.querySelector("dialog[open], .menu:popover-open");
      if (event.key === "Escape" && !event.defaultPrevented && !covered) props.onClose();
    };
    document.addEventListener("keydown", close);
    return () => document.removeEventListener("keydown", close);
  }, [props.onClose]);
  return (
    <section ref={panel} class="card detail" aria-label={props.title} tabIndex={-1}>
      <header>
        <h2 class="grow clip">{props.title}</h2>
        {props.actions}
        <Button kind="quiet" icon={X} label={t.close} onClick={props.onClose} />
      </header>
      <div class="detail-body" tabIndex={0}>
        {props.children}
      </div>
      {props.footer && <footer>{props.footer}</footer>}
    </section>
  );
}

export type Fact = readonly [name: ComponentChildren, value: ComponentChildren];

/** A list of names and values. */
export function Facts({ facts }: { facts: readonly (Fact | false | null | undefined)[] }) {
  return (
    <dl class="facts">
      {facts.map(
        (fact, index) =>
          fact && (
            <Fragment key={index}>
              <dt>{fact[0]}</dt>
              <dd>{fact[1]}</dd>
            </Fragment>
          ),
      )}
    </dl>
  );
}

export interface Figure {
  label: string;
  /** A formatted value. A unit at its end, as in "48.2k/s" or "14 min", is shown smaller. */
  value: string;
  note?: ComponentChildren;
  tone?: Tone;
  href?: string;
  /** A `Sparkline`. */
  plot?: ComponentChildren;
}

/** A row of key figures. */
export function Figures({ figures }: { figures: (Figure | false | null | undefined)[] }) {
  return (
    <div class="card figures">
      {figures.map((figure) => {
        if (!figure) return null;
        const Tag = figure.href ? "a" : "div";
        const [, digits = figure.value, unit] = figure.value.match(/^(<?\d[^ /%]*) ?(\D*)$/) ?? [];
        return (
          <Tag key={figure.label} href={figure.href}>
            <span class="muted">{figure.label}</span>
            <strong class={figure.tone}>
              {digits}
              {unit && <small>{unit}</small>}
            </strong>
            {figure.plot}
            {figure.note && <span class="muted small note">{figure.note}</span>}
          </Tag>
        );
      })}
    </div>
  );
}
