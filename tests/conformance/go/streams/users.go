package main

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"os"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// accounts are the users, each of whom has a role of the same name.
type accounts struct {
	isEnabled bool
	// The key for JWTs; nil if the servers use simple tokens.
	jwtKey []byte
	users  map[string]*user
	// The number of changes so far.
	changes int
}

type user struct {
	password string
	// How often the password was set, and how often it was another one.
	passwordSets, passwordChanges int
	prefixes                      []string
}

// login is the token with which a stream was opened.
type login struct {
	// The user is empty if there is no valid token.
	user   string
	tokens map[*server]string
	// The counters at the time of the login.
	changes, passwordSets, passwordChanges int
	// When the token expires; zero if it outlasts the run.
	expiry time.Time
}

var (
	userNames = []string{"root", "alice", "bob"}
	prefixes  = []string{"a/", "b/", "lock/"}
)

func (c *comparison) addUsers() {
	if file := os.Getenv("JWT_KEY"); file != "" {
		c.jwtKey = must(os.ReadFile(file))
	}
	c.users = map[string]*user{}
	for _, name := range userNames {
		c.users[name] = &user{password: "first"}
		for _, s := range c.servers() {
			must(s.auth.UserAdd(s.asRoot(), &pb.AuthUserAddRequest{Name: name, Password: "first"}))
			must(s.auth.RoleAdd(s.asRoot(), &pb.AuthRoleAddRequest{Name: name}))
			must(s.auth.UserGrantRole(s.asRoot(), &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
		}
		for _, prefix := range prefixes {
			c.grantPrefix(name, prefix)
		}
	}
}

func (c *comparison) enableAuthentication() {
	note("auth enable")
	for _, s := range c.servers() {
		must(s.auth.AuthEnable(s.asRoot(), &pb.AuthEnableRequest{}))
	}
	c.isEnabled = true
	c.usersChanged(true)
	c.pinAfterAuthentication()
}

func (c *comparison) changeUser() {
	name := pick(c, userNames[1:]...)
	changed := c.users[name]
	isRevocation := false
	if c.oneIn(3) {
		password := pick(c, "first", "second")
		isRevocation = password != changed.password
		c.setPassword(name, password)
	} else if prefix := pick(c, prefixes...); !slices.Contains(changed.prefixes, prefix) {
		c.grantPrefix(name, prefix)
	} else if c.oneIn(2) {
		isRevocation = true
		c.revokePrefix(name, prefix)
	} else {
		return
	}
	c.usersChanged(isRevocation)
	c.watchWithEndedToken()
}

func (c *comparison) setPassword(name, password string) {
	note("the password of %s is %s", name, password)
	for _, s := range c.servers() {
		must(s.auth.UserChangePassword(s.asRoot(), &pb.AuthUserChangePasswordRequest{Name: name, Password: password}))
	}
	changed := c.users[name]
	changed.passwordSets++
	if changed.password != password {
		changed.password = password
		changed.passwordChanges++
	}
}

func (c *comparison) grantPrefix(name, prefix string) {
	note("%s gets %s", name, prefix)
	permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(prefix), RangeEnd: prefixEnd(prefix)}
	for _, s := range c.servers() {
		must(s.auth.RoleGrantPermission(s.asRoot(), &pb.AuthRoleGrantPermissionRequest{Name: name, Perm: permission}))
	}
	c.users[name].prefixes = append(c.users[name].prefixes, prefix)
}

func (c *comparison) revokePrefix(name, prefix string) {
	note("%s loses %s", name, prefix)
	request := &pb.AuthRoleRevokePermissionRequest{Role: name, Key: []byte(prefix), RangeEnd: prefixEnd(prefix)}
	for _, s := range c.servers() {
		must(s.auth.RoleRevokePermission(s.asRoot(), request))
	}
	c.users[name].prefixes = without(c.users[name].prefixes, prefix)
}

// usersChanged logs all users in again, and checks the ends of the streams that have lost their permission.
func (c *comparison) usersChanged(isRevocation bool) {
	c.changes++
	if !c.isEnabled {
		return
	}
	for _, s := range c.servers() {
		for name, user := range c.users {
			request := &pb.AuthenticateRequest{Name: name, Password: user.password}
			s.tokens[name] = must(s.auth.Authenticate(withToken(""), request)).Token
		}
	}
	c.endUnauthorizedWatches(isRevocation)
	c.endUnauthorizedObservers()
	c.endUnauthorizedContenders()
	c.cancelCallsThatEtcdWouldFail()
}

// logIn returns the current tokens of a user.
func (c *comparison) logIn(name string) *login {
	tokens := map[*server]string{c.etcd: c.etcd.tokens[name], c.quoin: c.quoin.tokens[name]}
	if !c.isEnabled {
		return &login{tokens: tokens}
	}
	user := c.users[name]
	return &login{user: name, tokens: tokens, changes: c.changes, passwordSets: user.passwordSets, passwordChanges: user.passwordChanges}
}

// randomLogin may also return no token, or an expired one.
func (c *comparison) randomLogin() *login {
	valid := c.logIn(pick(c, userNames...))
	switch {
	case !c.isEnabled || !c.oneIn(6):
		return valid
	case c.oneIn(3):
		return &login{}
	case c.jwtKey != nil:
		return &login{tokens: c.signTokens(valid.user, time.Now().Add(-time.Hour))}
	}
	// etcd forgets a simple token when it expires.
	return &login{tokens: map[*server]string{c.etcd: "forgotten.1", c.quoin: "forgotten.1"}}
}

// expiringLogin returns JWTs that expire within two seconds.
func (c *comparison) expiringLogin() *login {
	expiring := c.logIn(pick(c, userNames...))
	expiring.expiry = time.Now().Add(2 * time.Second).Truncate(time.Second)
	expiring.tokens = c.signTokens(expiring.user, expiring.expiry)
	return expiring
}

func (c *comparison) signTokens(name string, expiry time.Time) map[*server]string {
	tokens := map[*server]string{}
	for _, s := range c.servers() {
		revision := must(s.auth.AuthStatus(s.asRoot(), &pb.AuthStatusRequest{})).AuthRevision
		tokens[s] = c.signToken(name, revision, expiry)
	}
	return tokens
}

func (c *comparison) signToken(name string, authRevision uint64, expiry time.Time) string {
	encode := base64.RawURLEncoding.EncodeToString
	claims := fmt.Appendf(nil, `{"username":%q,"revision":%d,"exp":%d}`, name, authRevision, expiry.Unix())
	signed := encode([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + encode(claims)
	signature := hmac.New(sha256.New, c.jwtKey)
	signature.Write([]byte(signed))
	return signed + "." + encode(signature.Sum(nil))
}

func (c *comparison) hasNewPassword(l *login) bool {
	return l.user != "" && c.users[l.user].passwordChanges != l.passwordChanges
}

func (c *comparison) hasPasswordSet(l *login) bool {
	return l.user != "" && c.users[l.user].passwordSets != l.passwordSets
}

func (c *comparison) hasOldJWT(l *login) bool {
	return c.jwtKey != nil && l.user != "" && l.changes != c.changes
}

// mayUse returns whether a call that was admitted may go on using a key.
func (c *comparison) mayUse(l *login, key []byte) bool {
	if !c.isEnabled || l.user == "root" {
		return true
	}
	covers := func(prefix string) bool { return bytes.HasPrefix(key, []byte(prefix)) }
	return l.user != "" && !c.hasNewPassword(l) && slices.ContainsFunc(c.users[l.user].prefixes, covers)
}
