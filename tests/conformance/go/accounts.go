package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Random calls of the Auth service, valid and invalid ones.

// accounts records what the calls have done to the users of both servers.
type accounts struct {
	enabled bool
	// Whether a random call may enable authentication.
	mayEnable bool
	passwords map[string]string
	// The tokens of each user's last login, by server. They stay here when they become invalid.
	tokens  map[string][2]string
	changes int
}

// A password, and its bcrypt hash.
const (
	hashedPassword = "U*U"
	passwordHash   = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"
)

// The longest password has 72 bytes.
var longPassword, tooLongPassword = strings.Repeat("l", 72), strings.Repeat("x", 73)

func (a *alike) userName() string {
	if a.chance(8) {
		return string(a.pick("", "root", "root", "nobody"))
	}
	return string(a.pick("ann", "bob", "Cy", "dö ra"))
}

func (a *alike) roleName() string {
	if a.chance(10) {
		return string(a.pick("", "root", "nothing"))
	}
	return string(a.pick("r1", "r2", "R3", "r 4"))
}

func (a *alike) password() string {
	if a.chance(5) {
		return string(a.pick("", longPassword, tooLongPassword, "nul\x00byte"))
	}
	return string(a.pick("one", "two", "sésame"))
}

// invokes makes a call over gRPC or through the gateway. It returns true if the call succeeded.
func (a *alike) invokes(method, path string, request, response proto.Message) bool {
	if a.chance(4) {
		answer, ok := both(a, path+" "+describe(request), func(ctx context.Context, s *side) (*said, error) {
			return s.post(ctx, "/v3"+path, must(protojson.Marshal(request)))
		})
		if ok {
			a.sawText(answer.Body)
		}
		return ok && answer.Status == 200
	}
	_, ok := both(a, method+" "+describe(request), func(ctx context.Context, s *side) (proto.Message, error) {
		answer := proto.Clone(response)
		return answer, s.conn.Invoke(ctx, "/etcdserverpb."+method, request, answer)
	})
	return ok
}

// changesAuth is invokes for a change. It also compares the revisions of the auth stores.
func (a *alike) changesAuth(method, path string, request proto.Message) bool {
	// The responses to all changes have only a header.
	ok := a.invokes("Auth/"+method, "/auth/"+path, request, &pb.AuthEnableResponse{})
	if ok {
		a.changes++
	}
	defer a.actAs([2]string{})()
	a.authStatus()
	return ok
}

func (a *alike) authStatus() {
	a.invokes("Auth/AuthStatus", "/auth/status", &pb.AuthStatusRequest{}, &pb.AuthStatusResponse{})
}

// logIn keeps the tokens if the login succeeds.
func (a *alike) logIn(name, password string) {
	q, overGateway := &pb.AuthenticateRequest{Name: name, Password: password}, a.chance(4)
	var tokens [2]string
	both(a, "authenticate "+describe(q), func(ctx context.Context, s *side) (any, error) {
		token := &tokens[slices.Index(a.sides[:], s)]
		if !overGateway {
			answer, err := s.auth.Authenticate(ctx, q)
			*token = answer.GetToken()
			return &pb.AuthenticateResponse{Header: answer.GetHeader(), Token: fmt.Sprint(*token != "")}, err
		}
		answer, err := s.post(ctx, "/v3/auth/authenticate", must(protojson.Marshal(q)))
		if err == nil && answer.Status == 200 {
			var body struct{ Token string }
			check(json.Unmarshal(b(answer.Body), &body))
			*token, answer.Body = body.Token, strings.Replace(answer.Body, body.Token, "true", 1)
		}
		return answer, err
	})
	if tokens[0] != "" {
		a.tokens[name] = tokens
	}
}

func (a *alike) addUser(name, password string, options *authpb.UserAddOptions) {
	if a.changesAuth("UserAdd", "user/add", &pb.AuthUserAddRequest{Name: name, Password: password, Options: options}) {
		a.passwords[name] = password
	}
}

func (a *alike) changePassword(name string) {
	password := a.password()
	q := &pb.AuthUserChangePasswordRequest{Name: name, Password: password}
	// After a change to the empty password no login succeeds, and the test needs root.
	if a.chance(4) || name == "root" && password == "" {
		password, q.Password, q.HashedPassword = hashedPassword, "", base64.StdEncoding.EncodeToString(b(passwordHash))
	}
	if a.changesAuth("UserChangePassword", "user/changepw", q) {
		a.passwords[name] = password
		if name == "root" {
			delete(a.tokens, name)
		}
	}
}

func (a *alike) grantRole(name, role string) {
	a.changesAuth("UserGrantRole", "user/grant", &pb.AuthUserGrantRoleRequest{User: name, Role: role})
}

func (a *alike) enable() {
	if a.changesAuth("AuthEnable", "enable", &pb.AuthEnableRequest{}) && !a.enabled {
		a.enabled = true
		delete(a.tokens, "root")
	}
}

// permissionsOf returns the permissions of a role, according to etcd.
func (a *alike) permissionsOf(role string) []*authpb.Permission {
	defer a.actAs(a.tokens["root"])()
	ctx, cancel := context.WithTimeout(context.Background(), hurry)
	defer cancel()
	answer, _ := a.sides[0].auth.RoleGet(a.sides[0].withToken(ctx), &pb.AuthRoleGetRequest{Role: role})
	return answer.GetPerm()
}

func (a *alike) grantPermission(role string) {
	// The type 3 is unknown, and permits nothing.
	permission := &authpb.Permission{PermType: authpb.Permission_Type([]int{0, 0, 1, 1, 2, 2, 2, 2, 3}[a.Intn(9)]), Key: a.key()}
	permission.RangeEnd = a.anyEnd()
	held := a.permissionsOf(role)
	sameKey := func(of *authpb.Permission) bool { return bytes.Equal(of.Key, permission.Key) }
	sameKeys := func(of *authpb.Permission) bool { return sameKey(of) && bytes.Equal(of.RangeEnd, permission.RangeEnd) }
	// etcd replaces only the first permission with a key, and its order of these is unspecified in a
	// long list: see docs/reference/etcd/README.md. It hides the permissions of the role root.
	at := slices.IndexFunc(held, sameKeys)
	if at >= 0 && at != slices.IndexFunc(held, sameKey) || len(held) >= 12 || role == "root" && len(permission.RangeEnd) > 0 {
		return
	}
	if a.chance(30) {
		permission = nil
	}
	a.changesAuth("RoleGrantPermission", "role/grant", &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission})
}

func (a *alike) revokePermission(role string) {
	q := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: a.key(), RangeEnd: a.anyEnd()}
	if held := a.permissionsOf(role); len(held) > 0 && !a.chance(4) {
		chosen := held[a.Intn(len(held))]
		q.Key, q.RangeEnd = chosen.Key, chosen.RangeEnd
	}
	a.changesAuth("RoleRevokePermission", "role/revoke", q)
}

// asksAboutUsers makes a call that changes nothing.
func (a *alike) asksAboutUsers(name, role string) {
	switch a.Intn(8) {
	case 0:
		a.authStatus()
	case 1:
		a.invokes("Auth/UserList", "/auth/user/list", &pb.AuthUserListRequest{}, &pb.AuthUserListResponse{})
	case 2:
		a.invokes("Auth/RoleList", "/auth/role/list", &pb.AuthRoleListRequest{}, &pb.AuthRoleListResponse{})
	case 3, 4:
		// For etcd, a caller without a token is the user with the empty name: see docs/reference/etcd/README.md.
		if name != "" || !a.isAnonymous() {
			a.invokes("Auth/UserGet", "/auth/user/get", &pb.AuthUserGetRequest{Name: name}, &pb.AuthUserGetResponse{})
		}
	case 5, 6:
		a.invokes("Auth/RoleGet", "/auth/role/get", &pb.AuthRoleGetRequest{Role: role}, &pb.AuthRoleGetResponse{})
	default:
		a.logIn(name, a.password())
	}
}

// managesUsers makes any call of the Auth service. Additions are more frequent than removals, so that
// most users exist and have permissions.
func (a *alike) managesUsers() {
	name, role := a.userName(), a.roleName()
	switch n := a.Intn(100); {
	case n < 25:
		a.asksAboutUsers(name, role)
	case n < 35:
		options := []*authpb.UserAddOptions{nil, nil, nil, {}, {}, {NoPassword: name != "root"}}
		a.addUser(name, a.password(), options[a.Intn(len(options))])
	case n < 37:
		a.changesAuth("UserDelete", "user/delete", &pb.AuthUserDeleteRequest{Name: name})
	case n < 41:
		a.changePassword(name)
	case n < 53:
		a.grantRole(name, role)
	case n < 58:
		a.changesAuth("UserRevokeRole", "user/revoke", &pb.AuthUserRevokeRoleRequest{Name: name, Role: role})
	case n < 66:
		a.changesAuth("RoleAdd", "role/add", &pb.AuthRoleAddRequest{Name: role})
	case n < 68:
		a.changesAuth("RoleDelete", "role/delete", &pb.AuthRoleDeleteRequest{Role: role})
	case n < 88:
		a.grantPermission(role)
	case n < 97:
		a.revokePermission(role)
	case n < 98:
		if a.changesAuth("AuthDisable", "disable", &pb.AuthDisableRequest{}) {
			a.enabled = false
		}
	case a.mayEnable:
		a.enable()
	}
}
