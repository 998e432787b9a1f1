"""Names and naming rules on which members, clients and the operator must agree."""
