//! Empty: this package only holds the walkthroughs and the checks of the house rules, in `tests`.
