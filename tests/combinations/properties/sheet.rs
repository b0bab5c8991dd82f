//! A file in EDN, JSON or CSV as rows of named cells, so that the same edits apply to generated
//! files and to those of the corpus.

use std::collections::BTreeSet;

use crate::data::join;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Syntax {
    Edn,
    Json,
    Csv,
}

#[derive(Clone)]
pub struct Cell {
    /// The field that contains this one, such as Porcupine's `Input`.
    pub parent: Option<String>,
    pub name: String,
    /// The value as the file spells it.
    pub text: String,
}

impl Cell {
    /// Returns the value without the quotes of a string or the colon of a keyword.
    pub fn word(&self) -> &str {
        self.text.trim_matches(['"', ':'])
    }

    pub fn is(&self, names: &[&str]) -> bool {
        names.iter().any(|name| name.eq_ignore_ascii_case(&self.name))
    }
}

/// Returns the value of the first cell that has one of `names`.
pub fn word_of<'r>(row: &'r [Cell], names: &[&str]) -> Option<&'r str> {
    row.iter().find(|cell| cell.is(names)).map(Cell::word)
}

/// Splits `text` at the separators that are outside of quotes and brackets.
fn split<'t>(text: &'t str, separators: &str) -> Vec<&'t str> {
    let mut depth = 0;
    let mut is_quoted = false;
    let is_separator = |c: char| {
        match c {
            '"' => is_quoted = !is_quoted,
            '[' | '{' if !is_quoted => depth += 1,
            ']' | '}' if !is_quoted => depth -= 1,
            _ => {}
        }
        depth == 0 && !is_quoted && separators.contains(c)
    };
    text.split(is_separator).collect()
}

/// Returns the cells of a map in EDN or JSON.
fn cells_of(map: &str, syntax: Syntax, parent: Option<&str>) -> Option<Vec<Cell>> {
    let separators = if syntax == Syntax::Edn { ", " } else { ", :" };
    let mut parts = split(map.strip_prefix('{')?.strip_suffix('}')?, separators);
    parts.retain(|part| !part.is_empty());
    let mut cells = Vec::new();
    for pair in parts.chunks(2) {
        let &[name, text] = pair else { return None };
        let name = name.trim_matches(['"', ':']);
        if parent.is_none()
            && ["Input", "Output", "Value"].contains(&name)
            && text.starts_with("{\"")
        {
            cells.extend(cells_of(text, syntax, Some(name))?);
        } else {
            cells.push(Cell {
                parent: parent.map(str::to_owned),
                name: name.to_owned(),
                text: text.to_owned(),
            });
        }
    }
    Some(cells)
}

#[derive(Clone)]
pub struct Sheet {
    pub syntax: Syntax,
    pub rows: Vec<Vec<Cell>>,
}

impl Sheet {
    /// Returns `None` unless the file is a table, or a sequence of several maps.
    pub fn parse(path: &str, text: &str) -> Option<Sheet> {
        if path.ends_with(".csv") {
            let names = split(text.lines().next()?, ",");
            let cell = |(name, text): (&&str, &str)| Cell {
                parent: None,
                name: (*name).to_owned(),
                text: text.to_owned(),
            };
            let rows = text
                .lines()
                .skip(1)
                .map(|line| names.iter().zip(split(line, ",")).map(cell).collect());
            return Some(Sheet { syntax: Syntax::Csv, rows: rows.collect() });
        }
        let text = text.trim().trim_matches(['[', ']']);
        let syntax = if text.starts_with("{:") { Syntax::Edn } else { Syntax::Json };
        let maps = split(text, ", \n").into_iter().filter(|map| !map.is_empty());
        let rows: Vec<_> = maps.map(|map| cells_of(map, syntax, None)).collect::<Option<_>>()?;
        (rows.len() > 1).then_some(Sheet { syntax, rows })
    }

    pub fn text(&self) -> String {
        let member = |cell: &Cell| format!("{:?}:{}", cell.name, cell.text);
        let members = |siblings: &[Cell]| {
            let members = join(siblings.iter().map(member), ",");
            match &siblings[0].parent {
                Some(parent) => format!("{parent:?}:{{{members}}}"),
                None => members,
            }
        };
        let line = |row: &Vec<Cell>| match self.syntax {
            Syntax::Edn => {
                format!(
                    "{{{}}}",
                    join(row.iter().map(|cell| format!(":{} {}", cell.name, cell.text)), " ")
                )
            }
            Syntax::Json => {
                format!("{{{}}}", join(row.chunk_by(|a, b| a.parent == b.parent).map(members), ","))
            }
            Syntax::Csv => join(row.iter().map(|cell| cell.text.clone()), ","),
        };
        let header = (self.syntax == Syntax::Csv)
            .then(|| join(self.rows[0].iter().map(|cell| cell.name.clone()), ","));
        join(header.into_iter().chain(self.rows.iter().map(line)), "\n") + "\n"
    }

    pub fn cells(&self) -> impl Iterator<Item = &Cell> {
        self.rows.iter().flatten()
    }

    pub fn columns(&self) -> BTreeSet<&str> {
        self.cells().map(|cell| cell.name.as_str()).collect()
    }

    /// Returns the text of the file after `edit` has been applied to each row.
    pub fn edited(&self, edit: impl FnMut(&mut Vec<Cell>)) -> String {
        let mut sheet = self.clone();
        sheet.rows.iter_mut().for_each(edit);
        sheet.text()
    }

    /// Returns `word` as a keyword, a string or plain text.
    pub fn spelled(&self, word: &str) -> String {
        match self.syntax {
            Syntax::Edn => format!(":{word}"),
            Syntax::Json => format!("{word:?}"),
            Syntax::Csv => word.to_owned(),
        }
    }
}
