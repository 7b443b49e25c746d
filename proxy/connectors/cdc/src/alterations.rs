//! Compares the definition of a copy with that of its source, and lists the alterations that the copy needs.

use connector::{ColumnShape, Shape};

use crate::types::{Engine, SqlType};

/// The limits of an index and of a row in MySQL, in characters of four bytes. Each other column counts as
/// [`OTHER_CHARS`].
const INDEX_CHARS_MAX: u64 = 768;
const ROW_CHARS_MAX: u64 = 16_000;
const OTHER_CHARS: u64 = 8;

/// The table of a target.
#[derive(Debug, Clone, Copy)]
pub struct CopyShape<'a> {
    /// The name for messages.
    pub name: &'a str,
    pub shape: &'a Shape,
    /// The columns of the unique indexes other than the key.
    pub unique: &'a [Vec<String>],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewColumn {
    pub name: String,
    pub sql_type: SqlType,
    /// Whether it identifies rows, so that different texts must stay different.
    pub is_indexed: bool,
}

/// One statement that alters a copy. Existing columns have the names that they have in the copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Alteration {
    Create {
        columns: Vec<NewColumn>,
        key: Vec<String>,
    },
    Add(NewColumn),
    Widen {
        column: String,
        sql_type: Option<SqlType>,
        drops_not_null: bool,
    },
    AddUnique(Vec<String>),
    Rename(String, String),
    /// Gives a column a type of another family that holds all its values.
    Convert(NewColumn),
    // A target runs none of the following unless a user asks for it.
    Drop(String),
    Retype(NewColumn),
    /// Deletes the rows that have no value in one of the columns of a new key.
    DeleteKeyless(Vec<String>),
    Rekey(Vec<String>),
}

/// The definition of a source's table, and the engine of its copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub source: &'a Shape,
    /// The target's parameter `key`, or else the key of the source.
    pub key: &'a [String],
    pub engine: Engine,
}

impl Alteration {
    pub(crate) fn is_destructive(&self) -> bool {
        matches!(self, Self::Drop(_) | Self::Retype(_) | Self::DeleteKeyless(_) | Self::Rekey(_))
    }

    /// The difference that the alteration removes. The subject of the sentence is the copy.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::Create { .. } => "does not exist".to_owned(),
            Self::Add(column) => format!("lacks the column `{}`", column.name),
            Self::Widen { column, sql_type: None, .. } => {
                format!("allows no null in `{column}`, unlike the source")
            }
            Self::Widen { column, .. } => {
                format!("has a narrower type for `{column}` than the source")
            }
            Self::AddUnique(columns) => format!(
                "has no unique index on `{}`, and the source's deletes have no other columns",
                columns.join("`, `")
            ),
            Self::Drop(column) | Self::Rename(column, _) => {
                format!("has the column `{column}`, which the source has dropped or renamed")
            }
            Self::Convert(column) | Self::Retype(column) => {
                format!("has another type for `{}` than the source", column.name)
            }
            Self::DeleteKeyless(_) | Self::Rekey(_) => "has another key than the source".to_owned(),
        }
    }
}

impl Comparison<'_> {
    pub(crate) fn creation(&self) -> Vec<Alteration> {
        let columns = self.source.columns.iter().map(|it| self.new_column(it)).collect();
        let create = Alteration::Create { columns, key: self.key.to_vec() };
        [create].into_iter().chain(self.identity_index(self.key, &[])).collect()
    }

    /// What the copy needs to hold the source's rows. Its further columns and wider types are no differences.
    pub(crate) fn alterations(&self, copy: CopyShape<'_>) -> Vec<Alteration> {
        let columns = self.source.columns.iter().filter_map(|column| {
            match self.counterpart(copy.shape, &column.name) {
                Some(own) => self.adapted(own, column, has(&copy.shape.key, &own.name)),
                None => Some(Alteration::Add(self.new_column(column))),
            }
        });
        let is_rekeyed = !self.key.is_empty() && !is_same(self.key, &copy.shape.key);
        let rekey = is_rekeyed.then(|| Alteration::Rekey(self.key.to_vec()));
        columns.chain(rekey).chain(self.identity_index(self.key, copy.unique)).collect()
    }

    /// The column of the copy to which a field goes. Case is ignored, unless another field has exactly that name.
    pub(crate) fn counterpart<'c>(&self, copy: &'c Shape, name: &str) -> Option<&'c ColumnShape> {
        let is_similar = |it: &&ColumnShape| {
            it.name.eq_ignore_ascii_case(name) && self.source.column(&it.name).is_none()
        };
        copy.column(name).or_else(|| copy.columns.iter().find(is_similar))
    }

    pub(crate) fn source_type(&self, column: &ColumnShape) -> SqlType {
        SqlType::of(Engine::named(&self.source.engine), column)
    }

    pub(crate) fn new_column(&self, column: &ColumnShape) -> NewColumn {
        let stored =
            self.source_type(column).stored(Engine::named(&self.source.engine), self.engine);
        let sql_type = self.fitted(stored, &column.name);
        NewColumn { name: column.name.clone(), sql_type, is_indexed: self.is_indexed(&column.name) }
    }

    fn adapted(&self, own: &ColumnShape, column: &ColumnShape, is_key: bool) -> Option<Alteration> {
        let present = SqlType::of(self.engine, own);
        let sql_type = match present.widened(&self.source_type(column)) {
            Some(wider) if wider == present => None,
            Some(labels @ SqlType::Labels { .. }) => Some(labels),
            Some(wider) => {
                let wider = self.fitted(wider.stored(self.engine, self.engine), &column.name);
                // A number does not become text. A write refuses the values that it cannot hold.
                let is_related = present.widened(&wider).is_some_and(|it| it != present);
                (is_related && wider.holds(&present)).then_some(wider)
            }
            None => {
                let new = NewColumn { name: own.name.clone(), ..self.new_column(column) };
                return (new.sql_type != present).then_some(Alteration::Retype(new));
            }
        };
        let drops_not_null = column.is_nullable && !own.is_nullable && !is_key;
        let is_needed = sql_type.is_some() || drops_not_null;
        is_needed.then(|| Alteration::Widen { column: own.name.clone(), sql_type, drops_not_null })
    }

    /// The change of the copy's column `own` after the source has changed its column from `old` to
    /// `new`, or `None` if [`Self::alterations`] has that already. With `converts`, it can get a
    /// type of another family.
    pub(crate) fn retyped(
        &self,
        copy: &Shape,
        own: &ColumnShape,
        [old, new]: [&ColumnShape; 2],
        converts: bool,
    ) -> Option<Vec<Alteration>> {
        let present = SqlType::of(self.engine, own);
        let wanted = NewColumn { name: own.name.clone(), ..self.new_column(new) };
        let is_key = has(&copy.key, &own.name);
        let is_incompatible = matches!(self.adapted(own, new, is_key), Some(Alteration::Retype(_)));

        // A type that the user has chosen stays. A text can be too short for another family.
        let is_chosen = present != self.new_column(old).sql_type;
        let is_stand_in =
            matches!(present, SqlType::Text { .. }) && !present.is_related(&wanted.sql_type);
        if present == wanted.sql_type || is_chosen && !is_incompatible && !is_stand_in {
            return None;
        }

        let drops_not_null = new.is_nullable && !own.is_nullable && !is_key;
        let widen = |sql_type: Option<SqlType>| {
            let is_needed = sql_type.is_some() || drops_not_null;
            let column = own.name.clone();
            is_needed.then_some(Alteration::Widen { column, sql_type, drops_not_null })
        };
        let then = |last: Alteration| Some(widen(None).into_iter().chain([last]).collect());

        // As text, `7` and `007` would stay two keys, and no snapshot would remove the second.
        let keeps_keys =
            |common: &SqlType| !wanted.is_indexed || common.is_related(&wanted.sql_type);
        let common = present.common(&wanted.sql_type).filter(keeps_keys);
        if common.as_ref() == Some(&present) {
            return Some(Vec::from_iter(widen(None)));
        }

        let is_narrowed = !is_chosen && !self.source_type(new).holds(&self.source_type(old));
        match common.map(|it| self.fitted(it.stored(self.engine, self.engine), &new.name)) {
            Some(wider) if wider.is_related(&present) => {
                Some(Vec::from_iter(widen(Some(wider).filter(|it| *it != present))))
            }
            Some(sql_type) if converts => {
                then(Alteration::Convert(NewColumn { sql_type, ..wanted }))
            }
            _ if is_narrowed => then(Alteration::Retype(wanted)),
            _ => None,
        }
    }

    /// The index that a copy needs if the source's deletes lack its key.
    pub(crate) fn identity_index(
        &self,
        key: &[String],
        unique: &[Vec<String>],
    ) -> Option<Alteration> {
        let identity = &self.source.identity;
        let is_known = |index: &[String]| index.iter().all(|it| has(identity, it));
        let is_usable =
            identity.is_empty() || is_known(key) || unique.iter().any(|it| is_known(it));
        (!is_usable).then(|| Alteration::AddUnique(identity.clone()))
    }

    fn is_indexed(&self, name: &str) -> bool {
        has(self.key, name)
            || has(&self.source.identity, name) && self.identity_index(self.key, &[]).is_some()
    }

    /// Keeps texts and byte strings within MySQL's limits: indexed ones get a length, and those of a wide row lose it.
    fn fitted(&self, mut sql_type: SqlType, name: &str) -> SqlType {
        let (SqlType::Text { length, .. } | SqlType::Bytes(length)) = &mut sql_type else {
            return sql_type;
        };
        if self.engine == Engine::Postgres {
            return sql_type;
        }
        // `None` stands for a type without a limit.
        let chars = |column: &ColumnShape| match self
            .source_type(column)
            .stored(Engine::named(&self.source.engine), self.engine)
        {
            SqlType::Text { length, .. } | SqlType::Bytes(length) => length.map(u64::from),
            _ => Some(OTHER_CHARS),
        };
        let columns = self.source.columns.iter();
        if self.is_indexed(name) {
            let index: Vec<_> = columns.filter(|it| self.is_indexed(&it.name)).map(chars).collect();
            let total = |cap: u64| index.iter().map(|it| it.unwrap_or(cap).min(cap)).sum::<u64>();
            let cap = (1..=INDEX_CHARS_MAX).rfind(|cap| total(*cap) <= INDEX_CHARS_MAX).unwrap_or(1)
                as u32;
            *length = Some(length.unwrap_or(cap).min(cap));
        } else if columns.map(|it| chars(it).unwrap_or(OTHER_CHARS)).sum::<u64>() > ROW_CHARS_MAX {
            *length = None;
        }
        sql_type
    }
}

pub(crate) fn has(names: &[String], name: &str) -> bool {
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

pub(crate) fn is_same(key: &[String], other: &[String]) -> bool {
    key.len() == other.len() && key.iter().all(|it| has(other, it))
}
