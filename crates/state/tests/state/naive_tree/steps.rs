//! The writes of the simple tree: steps of transactions, imports and plain writes.

use super::{NaiveTree, Node, invalid};
use tenure_state::{
    Answer, Caller, ImportedKey, KeyOperation, KeyResult, Life, Permissions, Put, Refused, Stat, Stepped, Transacted,
    TreeFault, TreeResult, TreeStep, is_path, parent_of,
};

impl NaiveTree {
    pub(super) fn transact(&mut self, steps: &[TreeStep], caller: &Caller) -> TreeResult {
        let writes = steps.iter().any(|step| !matches!(step, TreeStep::Check { .. }));
        let before = self.revision;
        let result = self.next(|tree| {
            let perform = |(step, what)| tree.perform(what, caller).map_err(|why| TreeResult::Refused { step, why });
            (0..).zip(steps).map(perform).collect()
        });
        if !writes {
            self.revision = before;
        }
        result.map_or_else(|refused| refused, TreeResult::Done)
    }

    pub(super) fn import(&mut self, imported: &ImportedKey) -> Result<(), TreeFault> {
        let ImportedKey { key, value, access, stat } = imported;
        require(is_path(key) && (!key.is_empty() || stat.life == Life::Lasting), TreeFault::Invalid)?;
        self.check_life(stat.life)?;
        let node = self.rewritten(key, value.clone());
        let Stat { created, modified, children_modified, .. } = node.stat;
        let children_created = stat.children_created.max(node.stat.children_created);
        let stat = Stat { created, modified, children_modified, children_created, ..*stat };
        self.write(key, Some(Node { stat, access: access.clone(), expires: None, ..node }));
        Ok(())
    }

    pub(super) fn put(&mut self, put: &Put) -> Result<(), Refused> {
        let mut holder = put.key.as_str();
        while !self.exists(holder) {
            holder = parent_of(holder);
        }
        let permission = if holder == put.key { Permissions::WRITE } else { Permissions::CREATE };
        require(self.is_open(holder, permission), invalid())?;
        if self.is_key(&put.key) && (put.owner.is_some() || put.ttl.is_some()) {
            self.may_remove(&put.key)?;
        }
        if let Some(owner) = put.owner {
            require(self.sessions.contains_key(&owner), Refused::NoSession(owner))?;
        }
        let mut node = self.rewritten(&put.key, Some(put.value.clone()));
        node.stat.life = put.owner.map_or(Life::Lasting, Life::Session);
        node.expires = put.ttl.map(|ttl| self.time + ttl);
        self.write(&put.key, Some(node));
        Ok(())
    }

    pub(super) fn delete(&mut self, key: &str) -> Result<(), Refused> {
        require(self.is_key(key), Refused::NotFound)?;
        self.may_remove(key)?;
        self.write(key, None);
        Ok(())
    }

    fn may_remove(&self, key: &str) -> Result<(), Refused> {
        let guards_children = !self.node(key).access.0.is_empty() && self.first_below(key).is_some();
        require(self.is_open(parent_of(key), Permissions::DELETE) && !guards_children, invalid())
    }

    /// Executes a plain transaction without conditions.
    pub(super) fn transact_plainly(&mut self, operations: &[KeyOperation]) -> Result<Answer, Refused> {
        let before = self.revision;
        let results: Vec<KeyResult> =
            self.next(|tree| operations.iter().map(|operation| tree.perform_plainly(operation)).collect())?;
        if !results.iter().any(|result| matches!(result, KeyResult::Written(_) | KeyResult::Deleted(true))) {
            self.revision = before;
        }
        Ok(Answer::Transacted(Transacted { held: true, results, revision: self.revision }))
    }

    fn perform_plainly(&mut self, operation: &KeyOperation) -> Result<KeyResult, Refused> {
        match operation {
            KeyOperation::Get(key) => {
                require(self.is_open(key, Permissions::READ), invalid()).map(|()| KeyResult::Found(self.plain(key)))
            }
            KeyOperation::Put(put) => self.put(put).map(|()| KeyResult::Written(put.key.clone())),
            KeyOperation::Delete(delete) if !self.is_key(&delete.key) => Ok(KeyResult::Deleted(false)),
            KeyOperation::Delete(delete) => self.delete(&delete.key).map(|()| KeyResult::Deleted(true)),
            KeyOperation::Update(_) => unreachable!("the tests of the tree draw no updates"),
        }
    }

    fn perform(&mut self, step: &TreeStep, caller: &Caller) -> Result<Stepped, TreeFault> {
        let open = |key: &str, permission| {
            require(is_path(key), TreeFault::Invalid)?;
            let node = self.find(key).ok_or(TreeFault::Missing)?;
            require(node.access.allows(caller, permission), TreeFault::Forbidden).map(|()| node.stat)
        };
        let expect = |wanted: &Option<u32>, found| require(wanted.unwrap_or(found) == found, TreeFault::Version);
        match step {
            TreeStep::Create { key, value, access, life, is_numbered } => {
                let parent = open(parent_of(key), Permissions::CREATE)?;
                let key = if *is_numbered { format!("{key}{:010}", parent.children_created) } else { key.clone() };
                require(is_path(&key), TreeFault::Invalid)?;
                require(!self.exists(&key), TreeFault::Exists)?;
                require(!matches!(parent.life, Life::Session(_)), TreeFault::OwnedParent)?;
                self.check_life(*life)?;
                self.replace(parent_of(&key), self.recorded(parent_of(&key)));
                let mut node = Node { access: access.clone(), ..self.rewritten(&key, value.clone()) };
                node.stat.life = *life;
                self.write(&key, Some(node));
                let stat = self.node(&key).stat;
                Ok(Stepped::Created(key, stat))
            }
            TreeStep::Set { key, value, version } => {
                expect(version, open(key, Permissions::WRITE)?.version)?;
                self.write(key, Some(self.rewritten(key, value.clone())));
                Ok(Stepped::Changed(self.node(key).stat))
            }
            TreeStep::SetAccess { key, access, version } => {
                expect(version, open(key, Permissions::ADMIN)?.access_version)?;
                let mut node = Node { access: access.clone(), ..self.recorded(key) };
                node.stat.access_version += 1;
                self.replace(key, node);
                Ok(Stepped::Changed(self.node(key).stat))
            }
            TreeStep::Delete { key, version } => {
                require(!key.is_empty() && is_path(key), TreeFault::Invalid)?;
                open(parent_of(key), Permissions::DELETE)?;
                expect(version, self.find(key).ok_or(TreeFault::Missing)?.stat.version)?;
                require(self.first_below(key).is_none(), TreeFault::NotEmpty)?;
                self.replace(parent_of(key), self.recorded(parent_of(key)));
                self.write(key, None);
                Ok(Stepped::Passed)
            }
            TreeStep::Check { key, version } => {
                expect(version, open(key, Permissions::READ)?.version).map(|()| Stepped::Passed)
            }
        }
    }

    fn check_life(&self, life: Life) -> Result<(), TreeFault> {
        match life {
            Life::Idle(ttl) => require(!ttl.is_zero(), TreeFault::Invalid),
            Life::Session(owner) => require(self.sessions.contains_key(&owner), TreeFault::NoSession),
            Life::Lasting | Life::Container => Ok(()),
        }
    }
}

fn require<E>(holds: bool, fault: E) -> Result<(), E> {
    if holds { Ok(()) } else { Err(fault) }
}
