// The pages below `#/catalog`.
import { Plus, Upload } from "lucide-preact";
import { useState } from "preact/hooks";
import { Button, can, common, Page, type PageProps, param, Tabs } from "../kit";
import { t as documents } from "../texts/documents";
import { ChannelList, ChannelRedirect } from "./channels";
import { ExportMenu, ImportDialog } from "./documents";
import { Findings } from "./Findings";
import { listHref } from "./links";
import { declarationsOff, declaring } from "./model";
import { ServiceDialog } from "./ServiceDialog";
import { ServiceList, ServicePage } from "./services";
import { NewTypeDialog, Types } from "./TypeList";
import { TeamDialog, TeamList, TeamPage } from "./teams";
import { t } from "./texts";
import { TypePage } from "./type/TypePage";

const LISTS = {
  types: Types,
  channels: ChannelList,
  services: ServiceList,
  teams: TeamList,
  findings: Findings,
};
type ListName = keyof typeof LISTS;

export default function Catalog({ path }: PageProps) {
  const [first, second, type = ""] = path;
  const key = JSON.stringify(path);
  if (first === undefined) return <Lists />;
  if (first === "services" && second) return <ServicePage key={key} name={second} />;
  if (first === "teams" && second) return <TeamPage key={key} name={second} />;
  return second ? <TypePage key={key} channel={first} type={type} /> : <ChannelRedirect key={key} channel={first} />;
}

function Lists() {
  const names = Object.keys(LISTS) as ListName[];
  const current = names.find((name) => name === param("tab")) ?? "types";
  const [isOpen, setOpen] = useState(false);
  const close = () => setOpen(false);
  const List = LISTS[current];
  const action = (current === "types" || current === "services" || current === "teams") && (
    <Button
      kind="primary"
      icon={Plus}
      needs={current === "types" ? ["Update", can(["Update", "Bus"]) ? "Bus" : "Topic"] : "super"}
      disabled={declarationsOff()}
      onClick={() => setOpen(true)}
    >
      {t.create[current]}
    </Button>
  );
  const [isImporting, setImporting] = useState(false);
  const actions = (
    <>
      <ExportMenu />
      <Button icon={Upload} {...declaring()} onClick={() => setImporting(true)}>
        {documents.import}
      </Button>
      {action}
    </>
  );
  const tabs = names.map((id) => ({ id, label: t.lists[id], href: listHref(id === "types" ? undefined : id) }));
  return (
    <Page title={common.pages.catalog} note={t.note} actions={actions}>
      <Tabs current={current} tabs={tabs} />
      <div class="contents roomy">
        <List />
      </div>
      {isOpen && current === "types" && <NewTypeDialog onClose={close} />}
      {isOpen && current === "services" && <ServiceDialog onClose={close} />}
      {isOpen && current === "teams" && <TeamDialog onClose={close} />}
      {isImporting && <ImportDialog onClose={() => setImporting(false)} />}
    </Page>
  );
}
