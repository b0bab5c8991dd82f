//! The keys and values of generated histories, and how EDN and JSON write them.

/// A key or a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    Text(String),
    /// A keyword in EDN, and a string in JSON.
    Name(&'static str),
    List(Vec<Data>),
    Map(Vec<(Data, Data)>),
}

impl Data {
    pub fn list(items: impl IntoIterator<Item = Data>) -> Data {
        Data::List(items.into_iter().collect())
    }

    /// Returns a map with named fields.
    pub fn record(fields: impl IntoIterator<Item = (&'static str, Data)>) -> Data {
        Data::Map(fields.into_iter().map(|(name, value)| (Data::Name(name), value)).collect())
    }

    pub fn text(text: &str) -> Data {
        Data::Text(text.to_owned())
    }

    pub fn count(count: usize) -> Data {
        Data::Int(i64::try_from(count).unwrap())
    }

    pub fn is_nil(&self) -> bool {
        *self == Data::Nil
    }

    /// Returns the items of a list, and none for any other value.
    pub fn items(&self) -> &[Data] {
        if let Data::List(items) = self { items } else { &[] }
    }

    /// Returns an integer. Panics for any other value.
    pub fn int(&self) -> i64 {
        let Data::Int(number) = self else { panic!("{self:?} is not an integer") };
        *number
    }

    /// Returns the value as a JSON file holds it: with strings in place of keywords.
    pub fn without_keywords(&self) -> Data {
        match self {
            Data::Name(name) => Data::text(name),
            Data::List(items) => Data::list(items.iter().map(Data::without_keywords)),
            Data::Map(entries) => Data::Map(
                entries
                    .iter()
                    .map(|(key, value)| (key.without_keywords(), value.without_keywords()))
                    .collect(),
            ),
            Data::Nil | Data::Bool(_) | Data::Int(_) | Data::Text(_) => self.clone(),
        }
    }

    pub fn edn(&self) -> String {
        match self {
            Data::Nil => "nil".to_owned(),
            Data::Name(name) => format!(":{name}"),
            Data::List(items) => format!("[{}]", join(items.iter().map(Data::edn), " ")),
            Data::Map(entries) => {
                let entries =
                    entries.iter().map(|(key, value)| format!("{} {}", key.edn(), value.edn()));
                format!("{{{}}}", join(entries, ", "))
            }
            Data::Bool(_) | Data::Int(_) | Data::Text(_) => self.json(),
        }
    }

    pub fn json(&self) -> String {
        match self {
            Data::Nil => "null".to_owned(),
            Data::Bool(flag) => flag.to_string(),
            Data::Int(number) => number.to_string(),
            Data::Text(text) => format!("{text:?}"),
            Data::Name(name) => format!("{name:?}"),
            Data::List(items) => format!("[{}]", join(items.iter().map(Data::json), ",")),
            Data::Map(entries) => {
                let entries = entries
                    .iter()
                    .map(|(key, value)| format!("{:?}:{}", key.plain(), value.json()));
                format!("{{{}}}", join(entries, ","))
            }
        }
    }

    /// Returns JSON, except that a string has no quotes and nil is empty, as in the cell of a
    /// table.
    pub fn plain(&self) -> String {
        match self {
            Data::Nil => String::new(),
            Data::Text(text) => text.clone(),
            Data::Name(name) => (*name).to_owned(),
            Data::Bool(_) | Data::Int(_) | Data::List(_) | Data::Map(_) => self.json(),
        }
    }
}

pub fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    parts.into_iter().collect::<Vec<_>>().join(separator)
}

/// The type of the keys or of the values in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    Integer,
    Text,
    /// A pair that begins with a string. A reader could mistake it for `[key value]`, and a list of
    /// them for a transaction.
    Pair,
    Map,
}

impl Shape {
    pub const ALL: &[Shape] = &[Shape::Integer, Shape::Text, Shape::Pair, Shape::Map];
    /// The shapes whose order is beyond doubt.
    pub const ORDERED: &[Shape] = &[Shape::Integer, Shape::Text, Shape::Pair];
    /// The shapes that can be keys of a JSON object.
    pub const SCALAR: &[Shape] = &[Shape::Integer, Shape::Text];

    /// The length of a value of the shape `Text`.
    pub const TEXT_LENGTH: usize = 3;

    /// Returns the value with this number, which must be below 100. Values are ordered as their
    /// numbers are.
    pub fn value(self, number: usize) -> Data {
        let integer = Data::count(number);
        let text = Data::Text(format!("v{number:02}"));
        match self {
            Shape::Integer => integer,
            Shape::Text => text,
            Shape::Pair => Data::list([text, integer]),
            Shape::Map => {
                Data::record([("id", integer), ("tags", Data::list([Data::list([text])]))])
            }
        }
    }

    /// Returns the key with this number. As strings, the first two keys share the prefix `a/`.
    pub fn key(self, number: usize) -> Data {
        match self {
            Shape::Integer => Data::count(number),
            Shape::Text => Data::Text(format!("{}/{number}", if number < 2 { "a" } else { "b" })),
            Shape::Pair => Data::list([Data::text("table"), Data::count(number)]),
            Shape::Map => Data::record([("part", Data::count(number))]),
        }
    }
}
