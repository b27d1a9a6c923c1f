// Remembers the schedules that this process has declared without a name. They are named after
// their job, so a second one for the same job would silently replace the first.

interface Declaration {
	contents: string;
	calls: number; // those that are in flight or have succeeded
}

const declarations = new Map<string, Declaration>();

// Calls save(), unless the default name is already in use with other contents.
export async function declareDefaultSchedule(
	name: string,
	contents: string,
	save: () => Promise<void>,
): Promise<void> {
	const declaration = declarations.getOrInsert(name, { contents, calls: 0 });
	if (declaration.contents !== contents) {
		throw new Error(
			`this process has already declared a different schedule named "${name}", after its ` +
				`job. Give each schedule its own name, as in { name: "${name}-evening" }, or ` +
				`pass { name: "${name}" } to replace the first one`,
		);
	}
	declaration.calls++;
	try {
		await save();
	} catch (error) {
		if (--declaration.calls === 0 && declarations.get(name) === declaration)
			declarations.delete(name);
		throw error;
	}
}

export function forgetDefaultSchedule(name: string): void {
	declarations.delete(name);
}
