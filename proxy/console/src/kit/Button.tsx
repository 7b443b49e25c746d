// Buttons, and the menu of further actions.
import { Ellipsis, type LucideIcon } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useId, useRef } from "preact/hooks";
import { type Permission, refusal } from "../frame/session";
import { t } from "../texts";
import { toast } from "./toast";

export interface ButtonProps {
  /** A page has at most one primary button. Use `danger` only in a confirmation. */
  kind?: "primary" | "danger" | "quiet" | "link";
  compact?: boolean;
  icon?: LucideIcon;
  /** The name of a button that shows only an icon. */
  label?: string;
  /** Makes the button a link. */
  href?: string;
  onClick?: (event: MouseEvent) => void;
  /** Without this permission, the button is disabled and names the permission. */
  needs?: Permission;
  /** A text disables the button and gives the reason. */
  disabled?: boolean | string;
  busy?: boolean;
  pressed?: boolean;
  submit?: boolean;
  class?: string;
  children?: ComponentChildren;
}

export function Button(props: ButtonProps) {
  const { icon: Icon, label, children, disabled, busy } = props;
  const reason = (props.needs && refusal(props.needs)) || (typeof disabled === "string" ? disabled : undefined);
  const off = Boolean(reason || disabled || busy);
  const shared = {
    class: classes("button", props.kind, props.compact && "compact", !children && "square", props.class),
    "aria-label": label,
    title: reason || label,
    // A disabled button keeps the focus and can explain itself, which the attribute `disabled` would prevent.
    onClick: (event: MouseEvent) => {
      if (!off) return props.onClick?.(event);
      event.preventDefault();
      if (reason) toast(reason, { tone: "warn" });
    },
  };
  const content = (
    <>
      {busy ? <span class="spinner" /> : Icon && <Icon class="icon" aria-hidden="true" />}
      {children}
    </>
  );
  if (props.href && !off) {
    return (
      <a href={props.href} {...shared}>
        {content}
      </a>
    );
  }
  return (
    <button
      type={props.submit ? "submit" : "button"}
      aria-disabled={off || undefined}
      aria-pressed={props.pressed}
      {...shared}
    >
      {content}
    </button>
  );
}

export interface MenuItem extends Pick<ButtonProps, "icon" | "href" | "onClick" | "needs" | "disabled"> {
  label: string;
}

/** A button that opens a list of actions. Without children it shows three dots. */
export function Menu(props: {
  items: (MenuItem | false | null | undefined)[];
  /** The name of a button without children. */
  label?: string;
  icon?: LucideIcon;
  children?: ComponentChildren;
}) {
  const id = useId();
  const list = useRef<HTMLDivElement>(null);
  const Icon = props.icon ?? (props.children ? undefined : Ellipsis);
  const place = (event: MouseEvent) => {
    const button = (event.currentTarget as HTMLElement).getBoundingClientRect();
    const { style } = list.current as HTMLElement;
    const { clientWidth, clientHeight } = document.documentElement;
    const [below, left] = [button.bottom < clientHeight * 0.7, button.left < clientWidth / 2];
    style.top = below ? `${button.bottom + 4}px` : "auto";
    style.bottom = below ? "auto" : `${clientHeight - button.top + 4}px`;
    style.left = left ? `${button.left}px` : "auto";
    style.right = left ? "auto" : `${clientWidth - button.right}px`;
  };
  const move = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step || !list.current?.matches(":popover-open")) return;
    event.preventDefault();
    const items = [...list.current.children] as HTMLElement[];
    items.at((items.indexOf(document.activeElement as HTMLElement) + step) % items.length)?.focus();
  };
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the handler serves the buttons inside
    <div class="menu-owner" onKeyDown={move}>
      <button
        type="button"
        class={classes("button", !props.children && "square")}
        aria-label={props.children ? undefined : (props.label ?? t.more)}
        title={props.label}
        popovertarget={id}
        onClick={place}
      >
        {Icon && <Icon class="icon" aria-hidden="true" />}
        {props.children}
      </button>
      <div id={id} ref={list} popover="auto" class="menu">
        {props.items.map((item) => {
          if (!item) return null;
          const { label, onClick, ...rest } = item;
          const choose = (event: MouseEvent) => {
            list.current?.hidePopover();
            onClick?.(event);
          };
          return (
            <Button key={label} {...rest} onClick={choose}>
              {label}
            </Button>
          );
        })}
      </div>
    </div>
  );
}

/** Joins the class names that are not false or empty. */
export function classes(...names: (string | false | null | undefined)[]): string {
  return names.filter(Boolean).join(" ");
}
